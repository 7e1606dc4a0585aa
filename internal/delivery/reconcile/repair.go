package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// These texts go into the history of a row.
const (
	byRepair = "repair"
	whyLost  = "the broker has lost the message that it had confirmed"
)

// errEnough ends a walk early.
var errEnough = errors.New("the store is empty")

// repair is a comparison of the deliveries that a new run of a broker may lack.
type repair struct {
	*comparison
	known  txn.KnownBroker
	broker *broker
	loss   txn.Loss
}

// Repair finds the messages that the broker's present run lacks, and makes their rows pending. It leaves them alone if the loss has to
// wait for an operator. If nothing is lost, the result's Missing is 0. unreadable has a sentence for each queue that it could not check.
func (r *Reconciler) Repair(ctx context.Context, known txn.KnownBroker) (loss txn.Loss, unreadable []string, err error) {
	none := txn.Loss{Broker: known.Name, NoticedAt: known.NoticedAt}
	p := &repair{known: known, loss: none}
	if p.comparison, err = r.begin(ctx); err != nil {
		return none, nil, err
	}
	p.automatic = true
	p.witnessBefore = known.SeenAt.Add(-r.margin() / 2) // a replica can see a master for a moment after another has taken over
	if p.broker, err = p.comparison.broker(ctx, known.Name); err == nil && p.broker.connection == 0 {
		err = ErrReconnected
	}
	if err == nil {
		err = p.measure(ctx)
	}
	switch {
	case err != nil && !errors.Is(err, errEnough):
		return none, nil, err
	case p.loss.Missing == 0:
	case p.loss.EmptyStore || p.loss.From.Before(known.SeenAt.Add(-txn.RepairedSpan)):
		p.loss.State = txn.LossWaiting
	default:
		if err := p.resendAll(ctx); err != nil {
			return none, nil, err
		}
	}
	p.loss.Groups = p.groups
	return p.loss, p.unreadable(), nil
}

// measure finds the span of the loss. A broker loses the end of its log, so each message that it still has from the earlier run is a
// witness for all before it. measure goes back in growing steps until it has passed a witness. So its work grows with the lost span,
// and not with the table or the queues.
func (p *repair) measure(ctx context.Context) error {
	floor := later(p.known.KnownSince, p.known.SeenAt.Add(-txn.RepairedSpan-p.margin()))
	since, until := later(p.witnessBefore.Add(-p.margin()), floor), p.now().Add(txn.ClockSkew)
	for {
		if err := p.walk(ctx, p.query(since, until), func(rows []txn.Sent, _ time.Time) error { return p.count(ctx, rows) }); err != nil {
			return err
		}
		safe := later(p.safeBefore(), p.known.KnownSince)
		switch {
		case !safe.Before(since):
			return nil
		case since.After(floor):
			since, until = later(later(safe, floor), since.Add(-p.known.SeenAt.Sub(since))), since
			continue
		}
		// One older row shows whether the loss is longer than a repair goes back.
		last, err := p.ports.Store.LastSent(ctx, p.known.Name, safe, since)
		if err != nil {
			return err
		}
		for _, q := range p.queues {
			q.forget()
		}
		return p.count(ctx, last)
	}
}

// safeBefore returns the time before which no delivery is lost.
func (p *repair) safeBefore() (safe time.Time) {
	if oldest := p.broker.run.Oldest.Add(-p.broker.ahead); !p.broker.run.Oldest.IsZero() && oldest.Before(p.witnessBefore) {
		safe = oldest
	}
	for _, q := range p.queues {
		safe = later(safe, q.witness)
	}
	if p.loss.Missing > 0 { // matters if the broker's clock was set
		safe = earlier(safe, p.loss.From)
	}
	return safe.Add(-p.margin())
}

func (p *repair) query(since, until time.Time) txn.SentQuery {
	return txn.SentQuery{Reconciliation: txn.Reconciliation{Since: since, Until: until}, Broker: p.known.Name}
}

// count adds the missing messages among the rows to the loss. A tracked row that is not confirmed yet is left to its next holder, because
// its process may have had the confirmation from the earlier run.
func (p *repair) count(ctx context.Context, rows []txn.Sent) error {
	odd, err := p.judge(ctx, rows)
	if err != nil {
		return err
	}
	var doubted []string
	for i := range odd {
		if odd[i].verdict == "" && odd[i].Earliest.Before(p.known.NoticedAt) {
			doubted = append(doubted, odd[i].ID)
		}
	}
	if err := p.ports.Store.Doubt(ctx, doubted); err != nil {
		return err
	}
	odd = p.lost(odd)
	p.noteGroups(ctx, odd)
	p.add(odd)
	if p.loss.EmptyStore = len(odd) > 0 && p.isEmpty(p.loss.From); p.loss.EmptyStore {
		return errEnough
	}
	return nil
}

// lost returns the missing messages. A broker that still has its store lacks a topic only because somebody has deleted it.
func (p *repair) lost(odd []judged) []judged {
	return slices.DeleteFunc(odd, func(j judged) bool {
		return !j.isMissing() || p.queues[placeOf(&j.Sent)].absent && !p.isEmpty(j.At)
	})
}

// isEmpty reports whether the broker's log began anew after a delivery.
func (p *repair) isEmpty(delivered time.Time) bool {
	run := p.broker.run
	if run.Started.IsZero() || run.Trimmed {
		return false
	}
	return run.Oldest.IsZero() || !run.Oldest.Before(run.Started) && run.Oldest.After(delivered.Add(p.broker.ahead+clockError))
}

func (p *repair) add(lost []judged) {
	for i := range lost {
		if p.loss.Missing == 0 {
			p.loss.From = lost[i].At
		}
		p.loss.From, p.loss.Until = earlier(p.loss.From, lost[i].At), later(p.loss.Until, lost[i].At)
		p.loss.Missing++
		if !lost[i].HasBody {
			p.loss.WithoutBody++
		}
	}
}

// resendAll compares the span of the loss again, now with evidence, and makes the rows pending. It counts only the rows that it has
// changed, because another replica may do the same.
func (p *repair) resendAll(ctx context.Context) error {
	span := p.query(p.loss.From, p.loss.Until.Add(time.Microsecond))
	p.certain, p.loss = true, txn.Loss{Broker: p.loss.Broker, NoticedAt: p.loss.NoticedAt, State: txn.LossRepairing}
	var resent int64
	err := p.walk(ctx, span, func(rows []txn.Sent, _ time.Time) error {
		odd, err := p.judge(ctx, rows)
		if err != nil {
			return err
		}
		odd = p.lost(odd)
		p.add(odd)
		n, err := p.resend(ctx, odd, byRepair, whyLost)
		resent += n
		return err
	})
	p.loss.Missing = resent + p.loss.WithoutBody
	return err
}
