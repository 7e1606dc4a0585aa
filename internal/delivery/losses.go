package delivery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/reconcile"
	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file tells operators about the losses that the watch has found.

func newWatch(s *Service, gathered *evidence.Evidence, reg prometheus.Registerer) *watch {
	w := &watch{shared: s.shared, brokers: make(map[string]*watchedBroker), warnings: rate.Sometimes{Interval: warnEvery}}
	w.lost = instruments.In(reg).Counters("txsvc_messages_lost_total",
		"Messages that a broker confirmed and then lost. The result says whether they were sent again.", "broker", "result")
	w.waiting = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "txsvc_losses_waiting", Help: "Broker losses that are too large for an automatic repair, and wait for an operator.",
	}, []string{"broker"})
	reg.MustRegister(w.waiting)
	w.reconciler = reconcile.New(reconcile.Ports{
		Store: s.Losses, Logs: s.Logs, Evidence: gathered, Lost: w.lost,
		IsGone: func(broker string) bool { // a broker still counts as answering for a moment after its connection has ended
			return s.courier.open.isGone(broker) || s.courier.open.isRetired(broker) && s.Logs.Connection(broker) == 0
		},
		Wake: func() { s.pollNow(); pause.Wake(s.asked) },
	}, s.timing)
	return w
}

// report writes the log record of a loss.
func (w *watch) report(ctx context.Context, l *txn.Loss) {
	var groups []string
	for _, g := range l.Groups {
		groups = append(groups, fmt.Sprintf("%s is at %d in queue %s of topic %s, which was cut at %d", g.Group, g.Offset, g.Queue, g.Topic, g.Cut))
	}
	facts := []any{"broker", l.Broker, "from", l.From, "until", l.Until, "messages", l.Missing, "without_body", l.WithoutBody, "groups_that_may_skip", groups}
	if l.State == txn.LossWaiting {
		w.log.ErrorContext(ctx, "the broker has lost messages that it had confirmed; an operator has to decide about them", append(facts, "do", advice(l))...)
	} else {
		w.log.ErrorContext(ctx, "the broker has lost messages that it had confirmed; they are sent again", facts...)
	}
}

// advice explains a loss that waits.
func advice(l *txn.Loss) string {
	what := "the broker has lost the messages of more than ten minutes"
	if l.EmptyStore {
		what = "the broker has come back with an empty store"
	}
	return what + ", and consumers may have read them: txsvc reconcile --since TIME lists them, and with --repair --reason TEXT it sends them again"
}

// followLosses reads the losses now and then, and often during a repair.
func (w *watch) followLosses(ctx context.Context) {
	w.mu.RLock()
	repairing := slices.ContainsFunc(w.losses, func(l txn.Loss) bool { return l.State == txn.LossRepairing })
	due := len(w.losses) > 0 || time.Since(w.read) >= seeEvery
	w.mu.RUnlock()
	if repairing {
		if err := w.Losses.EndRepairs(ctx); err != nil {
			w.log.DebugContext(ctx, "ending repairs", "error", err)
		}
	}
	if due {
		w.readLosses(ctx)
	}
}

func (w *watch) readLosses(ctx context.Context) {
	began := time.Now()
	all, err := w.Losses.Losses(ctx)
	if err != nil {
		w.log.DebugContext(ctx, "reading the losses of brokers", "error", err)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if began.Before(w.read) { // a later read was faster
		return
	}
	counts := make(map[string]float64)
	for name := range w.brokers {
		counts[name] = 0
	}
	for i := range all {
		if counts[all[i].Broker] += 0; all[i].State == txn.LossWaiting {
			counts[all[i].Broker]++
		}
	}
	for name, n := range counts {
		w.waiting.WithLabelValues(name).Set(n)
	}
	w.losses = slices.DeleteFunc(all, func(l txn.Loss) bool { return l.State != txn.LossRepairing && l.State != txn.LossWaiting })
	w.read = began
}

// reasons returns, by broker, what /readyz says about comparisons and losses.
func (w *watch) reasons() map[string]string {
	if w == nil {
		return nil
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	reasons := make(map[string]string)
	for name, b := range w.brokers {
		if b.reason != "" && w.Logs.Connection(name) != 0 {
			reasons[name] = b.reason
		}
	}
	for i := range w.losses {
		switch l := &w.losses[i]; {
		case l.State == txn.LossWaiting:
			reasons[l.Broker] = advice(l)
		case reasons[l.Broker] == "":
			reasons[l.Broker] = fmt.Sprintf("the broker has lost %d messages that it had confirmed; they are being sent again", l.Missing)
		}
	}
	return reasons
}
