package publisher

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// laggingBroker takes seconds to answer for broker a.
type laggingBroker struct{ *world }

func (b laggingBroker) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	if m.Queue.Broker == "a" {
		time.Sleep(3 * time.Second)
	}
	return b.world.Send(ctx, m, writeBefore)
}

// twoBrokers is a store in which each batch has one message for each broker.
type twoBrokers struct {
	notifying

	log       *world
	isRenamed bool // the rows with the messages' ids belong to other transactions
}

func (*twoBrokers) TakePublished(context.Context, []string, int, func([]txn.Publication)) (txn.Taken, error) {
	var messages []txn.Publication
	for _, broker := range []string{"a", "b"} {
		queue := txn.Queue{Broker: broker}
		messages = append(messages, txn.Publication{
			Route:   txn.Route{Queue: queue},
			Message: txn.Message{Topic: "t", TxID: broker, UniqKey: broker, Queue: queue},
		})
	}

	return txn.Taken{ByTopic: [][]txn.Publication{messages}, WriteBefore: soon()}, nil
}

func (s *twoBrokers) FinishPublished(
	_ context.Context, _ []string, sent []txn.Publication, _ time.Time, moved []txn.Moved,
) error {
	for i := range sent {
		s.log.Record("archive %s", sent[i].Message.TxID)
	}
	for i := range moved {
		s.log.Record("move %s, in doubt: %t", moved[i].Message.TxID, moved[i].Sent)
	}
	return nil
}

func (s *twoBrokers) MessageIDs(_ context.Context, ids []string) (map[string]string, error) {
	if s.isRenamed {
		return map[string]string{ids[0]: strings.ToUpper(ids[0])}, nil
	}
	return map[string]string{ids[0]: ids[0]}, nil
}

// TestRoundLeavesALaggingBroker: the round ends with the healthy broker's answer. The
// lagging one's answer then goes into the message's row, and into no other row.
func TestRoundLeavesALaggingBroker(t *testing.T) {
	for isRenamed, wantLater := range map[bool][]string{false: {"send a", "mark a"}, true: {"send a"}} {
		synctest.Test(t, func(t *testing.T) {
			w := new(world)
			pub := setup(w, laggingBroker{w}, func(p *Ports) {
				p.Store = &twoBrokers{log: w, isRenamed: isRenamed}
				p.Topics = []Topic{{Declared: txn.DeclaredTopic{Name: "t"}}}
			})
			schedule(t, pub.scheduler)

			runRound := func() []string {
				pub.startRound(t.Context(), []string{"t"})
				time.Sleep(2 * timing.FallbackAfter)
				return w.Calls("flush", "wake")
			}
			deliverytest.WantCalls(t, runRound(), "send b", "archive b", "move a, in doubt: true")
			deliverytest.WantCalls(t, runRound(), "send b", "archive b", "move a, in doubt: false")

			time.Sleep(5 * time.Second)
			deliverytest.WantCalls(t, w.Calls("flush", "wake"), wantLater...)
		})
	}
}
