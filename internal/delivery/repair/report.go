package repair

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
)

// This file tells operators about the losses that the watch has found.

func (w *Watch) registerMetrics(reg prometheus.Registerer) {
	w.lost = instruments.In(reg).Counters("txsvc_messages_lost_total",
		"Messages that a broker confirmed and then lost. The result says whether they were sent again.",
		"broker", "result")
	w.waiting = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "txsvc_losses_waiting",
		Help: "Broker losses that are too large for an automatic repair, and wait for an operator.",
	}, []string{"broker"})
	w.unchecked = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "txsvc_losses_unchecked",
		Help: "Broker restarts after which some queues could not be checked for lost messages yet.",
	}, []string{"broker"})
	w.groupsAhead = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "txsvc_consumer_groups_ahead",
		Help: "1 for each command that an operator has to run, " +
			"so that a consumer group skips no messages after a broker's loss.",
	}, []string{"broker", "group", "command"})

	reg.MustRegister(w.waiting, w.unchecked, w.groupsAhead)
}

// report logs the news about a loss.
func (w *Watch) report(ctx context.Context, before, l *txn.Loss) {
	log := w.log.With("broker", l.Broker)

	facts := []any{"from", l.From, "until", l.Until, "messages", l.Missing, "without_body", l.WithoutBody}
	switch {
	case l.Missing <= before.Missing:
	case l.State == txn.LossWaiting:
		log.ErrorContext(ctx, "the broker has lost messages that it had confirmed; an operator has to decide about them",
			append(facts, "do", advice(l))...)
	default:
		log.ErrorContext(ctx, "the broker has lost messages that it had confirmed; they are sent again", facts...)
	}

	if len(l.Unreadable) > len(before.Unreadable) {
		log.WarnContext(ctx, "failed to check queues for lost messages; retrying", "queues", fmt.Sprint(l.Unreadable))
	}
	if len(l.Rewound) > len(before.Rewound) {
		log.WarnContext(ctx, "moved consumer groups back after a broker's loss",
			"groups", describeGroups(l.Rewound[len(before.Rewound):]))
	}
	if len(l.Groups) > len(before.Groups) {
		log.ErrorContext(ctx, "consumer groups can skip messages after a broker's loss; an operator has to move them",
			"groups_that_may_skip", describeGroups(l.Groups[len(before.Groups):]))
	}
}

func describeGroups(groups []txn.GroupAhead) []string {
	texts := make([]string, len(groups))
	for i, g := range groups {
		texts[i] = fmt.Sprintf("%s is at %d in queue %s of topic %s, which was cut at %d",
			g.Group, g.Offset, g.Queue, g.Topic, g.TruncationOffset)
		if g.Command != "" {
			texts[i] += "; " + g.Reason + "; run: " + g.Command
		}
	}

	return texts
}

// advice explains a loss that waits.
func advice(l *txn.Loss) string {
	what := "the broker has lost more than ten minutes of messages"
	if l.EmptyStore {
		what = "the broker has come back with an empty store"
	}

	return what + ", and consumers may have read them: txsvc reconcile --since TIME lists them, " +
		"and with --repair --reason TEXT it sends them again"
}

// followLosses reads the losses now and then, and often during a comparison or a
// repair.
func (w *Watch) followLosses(ctx context.Context) {
	w.mu.RLock()
	repairing := slices.ContainsFunc(w.losses, func(l txn.Loss) bool { return l.State == txn.LossRepairing })
	compared := w.comparedBrokers()
	due := len(w.losses)+len(compared) > 0 || time.Since(w.lossesReadAt) >= heartbeatInterval
	w.mu.RUnlock()

	if repairing {
		if err := w.store.EndRepairs(ctx); err != nil {
			w.log.DebugContext(ctx, "failed to end repairs", "error", err)
		}
	}
	if due {
		w.readLosses(ctx)
	}

	for _, b := range compared {
		if err := w.releaseIntactTopics(ctx, b); err != nil {
			w.log.DebugContext(ctx, "failed to release the topics without a loss", "broker", b.name, "error", err)
		}
	}
}

func (w *Watch) readLosses(ctx context.Context) {
	began := time.Now()
	open, err := w.store.OpenLosses(ctx)
	if err != nil {
		w.log.DebugContext(ctx, "failed to read the losses of brokers", "error", err)
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	if began.Before(w.lossesReadAt) { // a later read was faster
		return
	}

	before := w.losses
	w.losses = open
	w.lossesReadAt = began
	w.setGauges(before)
}

// setGauges replaces the values of the losses before. The caller holds the mutex.
func (w *Watch) setGauges(before []txn.Loss) {
	brokers := slices.Collect(maps.Keys(w.brokers))
	for _, l := range slices.Concat(before, w.losses) {
		brokers = append(brokers, l.Broker)
	}

	waiting := make(map[string]float64)
	unchecked := make(map[string]float64)
	for _, l := range w.losses {
		if l.State == txn.LossWaiting {
			waiting[l.Broker]++
		}
		if len(l.Unreadable) > 0 {
			unchecked[l.Broker]++
		}
	}
	for _, name := range brokers {
		w.waiting.WithLabelValues(name).Set(waiting[name])
		w.unchecked.WithLabelValues(name).Set(unchecked[name])
	}

	commands := openCommands(w.losses)
	for labels := range commands {
		w.groupsAhead.WithLabelValues(labels[:]...).Set(1)
	}
	for labels := range openCommands(before) {
		if !commands[labels] {
			w.groupsAhead.DeleteLabelValues(labels[:]...)
		}
	}
}

// openCommands returns the labels of txsvc_consumer_groups_ahead.
func openCommands(losses []txn.Loss) map[[3]string]bool {
	labels := make(map[[3]string]bool)
	for _, l := range losses {
		if l.State == txn.LossHandled {
			continue
		}
		for _, g := range l.Groups {
			labels[[3]string{l.Broker, g.Group, g.Command}] = true
		}
	}

	return labels
}

// Degraded returns, by broker, what /readyz says about comparisons and losses.
func (w *Watch) Degraded() map[string]string {
	if w == nil {
		return nil
	}

	w.mu.RLock()
	defer w.mu.RUnlock()

	reasons := make(map[string]string)
	for name, b := range w.brokers {
		switch {
		case b.reason == "" || w.connections.Connection(name) == 0:
		case len(b.partial.topics) > 0 && b.reason == comparingReason:
			reasons[name] = "the broker has lost messages; new messages of these topics wait until " +
				"their consumers have reconnected: " + strings.Join(b.partial.topics, ", ")
		default:
			reasons[name] = b.reason
		}
	}

	for i := range w.losses {
		switch l := &w.losses[i]; {
		case l.State == txn.LossWaiting:
			reasons[l.Broker] = advice(l)
		case reasons[l.Broker] != "":
		case l.State == txn.LossGroupsAhead:
			reasons[l.Broker] = "consumer groups can skip messages after the broker's loss; " +
				"the console and GET /v1/losses have the commands that move them back"
		case len(l.Unreadable) > 0:
			reasons[l.Broker] = "it is not known yet whether the broker has lost messages, and the service retries: " +
				l.Unreadable[0].String()
		case l.State == txn.LossRepairing:
			reasons[l.Broker] = fmt.Sprintf(
				"the broker has lost %d messages that it had confirmed; they are being sent again", l.Missing)
		}
	}

	return reasons
}
