package database_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/internal/txn"
)

var (
	ordersOnly = []string{topic}
	bothTopics = []string{topic, "payments"}
)

// declare declares the ordered topic "orders", and the unordered "payments".
func (f *fixture) declare() {
	f.t.Helper()
	f.do(f.store.Declare(f.ctx, []txn.DeclaredTopic{{Name: topic, Ordered: true}, {Name: "payments"}}))
}

// routeAll sends all messages to routeA, but refuses the shard key "refused" and
// chooses nothing for "unrouted".
func routeAll(batch []txn.Publication) {
	for i := range batch {
		switch p := &batch[i]; p.Message.ShardKey {
		case "refused":
			p.Refused = "no such lane"
		case "unrouted":
		default:
			p.Route = routeA
		}
	}
}

// take takes messages of one topic, which must have these ids.
func (f *fixture) take(topic string, ids ...string) (batch []txn.Publication) {
	f.t.Helper()

	taken, err := f.store.TakePublished(f.ctx, []string{topic}, 100, routeAll)
	f.do(err)
	for _, list := range taken.ByTopic {
		batch = append(batch, list...)
	}

	f.equal(idsOf(batch), ids)
	if len(batch) != len(ids) {
		f.t.FailNow()
	}
	return batch
}

func idsOf(batch []txn.Publication) (ids []string) {
	for _, p := range batch {
		ids = append(ids, p.Message.TxID)
	}
	return ids
}

func (f *fixture) finish(topic string, sent []txn.Publication, moved ...txn.Moved) {
	f.t.Helper()
	f.do(f.store.FinishPublished(f.ctx, []string{topic}, sent, time.Now(), moved))
}

func TestDeclaredTopics(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.do(f.store.Declare(f.ctx, []txn.DeclaredTopic{
			{Name: "payments", Selector: "hash"},
			{Name: topic, Selector: "hash", NoRewind: new(true), ResultKinds: []string{"old"}},
		}))

		// The last process wins, but keeps what other services may need for a repair.
		f.do(f.store.Declare(f.ctx, []txn.DeclaredTopic{
			{Name: topic, Ordered: true, Selector: "lanes", ResultKinds: []string{"new"}},
		}))
		f.got(f.store.DeclaredTopics(f.ctx, []string{"payments", "unknown", topic})).want([]txn.DeclaredTopic{
			{Name: topic, Ordered: true, Selector: "lanes", NoRewind: new(true), ResultKinds: []string{"new", "old"}},
			{Name: "payments", Selector: "hash", NoRewind: new(false)},
		}, anyOrder[string]())

		all, noRewind, err := f.store.AllTopics(f.ctx)
		f.got(all, err).want(bothTopics, anyOrder[string]())
		f.equal(noRewind, ordersOnly)
	})
}

func TestTopicHasOneSender(t *testing.T) {
	onBoth(t, func(f *fixture) {
		other := f.otherProcess()
		f.declare()
		f.got(f.store.WaitingTopics(f.ctx, bothTopics)).want(txn.Poll{})

		first, second, third := f.publish(topic, "k"), f.publish(topic, "l"), f.publish(topic, "k")
		f.got(f.store.WaitingTopics(f.ctx, bothTopics)).want(txn.Poll{Topics: ordersOnly})
		f.got(f.store.Pending(f.ctx)).want(txn.Pending{Count: 3}, inHours)
		f.got(f.store.KnownIDs(f.ctx, []string{first})).want(map[string]bool{first: true})
		f.wantDelivery(first, pending)

		// Upkeep and notifications hide no message. Their results are hints.
		_, err := f.store.RaiseFloors(f.ctx, bothTopics)
		f.do(err)
		f.do(f.store.VacuumPublished(f.ctx))
		_, err = f.store.NotifyOn(f.ctx, bothTopics)
		f.do(err)
		f.do(f.store.NotifyOff(f.ctx, bothTopics))

		payment := f.publish("payments", "k")
		f.publish("payments", "unrouted")
		taken, err := f.store.TakePublished(f.ctx, []string{"payments", topic}, 2, routeAll)
		f.do(err)
		f.equal(idsOf(taken.ByTopic[0]), []string{first, second})
		f.equal(idsOf(taken.ByTopic[1]), []string{payment})
		f.equal(taken.More, bothTopics)
		f.equal(taken.ByTopic[0][0], txn.Publication{
			Message: txn.Message{Topic: topic, ShardKey: "k", TxID: first, Kind: txn.PublishKind, Body: []byte("{}")},
			Ordered: true, CreatedAt: someTime, Route: routeA,
		}, roughTimes, cmpopts.IgnoreFields(txn.Publication{}, "Seq", "Message.UniqKey"))

		// Another process can neither take a topic that is being sent, nor free it.
		other.finish(topic, nil, txn.Moved{Publication: taken.ByTopic[0][0]})
		other.take(topic)
		f.got(f.store.WaitingTopics(f.ctx, bothTopics)).want(txn.Poll{IsSending: true})
		f.claimKeys("k").wantNone()

		// A message that was neither sent nor moved stays at the front.
		f.do(f.store.FinishPublished(f.ctx, bothTopics, taken.ByTopic[0][:1], time.Now(), nil))
		f.wantDelivery(first, delivered)
		f.equal(f.find(first).Route, routeA)
		f.got(f.store.MessageIDs(f.ctx, []string{first, "unknown"})).
			want(map[string]string{first: taken.ByTopic[0][0].Message.UniqKey})
		other.finish(topic, other.take(topic, second, third))
		f.got(f.store.WaitingTopics(f.ctx, bothTopics)).want(txn.Poll{Topics: []string{"payments"}})

		// Of two processes that have read the same messages, the faster one sends them.
		taken, err = f.store.TakePublished(f.ctx, []string{"payments"}, 100, func(batch []txn.Publication) {
			other.finish("payments", other.take("payments", payment))
			routeAll(batch)
		})
		f.got(len(taken.ByTopic), err).want(0)
	})
}

func TestUnsentMessagesBecomeRows(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.declare()
		unsent, doubted, refused := f.publish("payments", "k"), f.publish("payments", "k"), f.publish("payments", "refused")

		batch := f.take("payments", unsent, doubted, refused)
		f.finish("payments", nil,
			txn.Moved{Publication: batch[0], Reason: "busy"},
			txn.Moved{Publication: batch[1], Sent: true},
			txn.Moved{Publication: batch[2], Parked: true, Reason: "no such lane"})
		f.wantDelivery(unsent, pendingFor("busy"))
		f.wantDelivery(refused, parkedFor("no such lane"))
		f.got(f.store.Groups(f.ctx)).want([]txn.Group{{Broker: "a", Topic: "payments"}})

		// A message that may have been sent waits for the end of the batch's lease.
		f.claims(f.store.ClaimOutbox(f.ctx, "a", "payments", 100)).wantOne(unsent, held{Epoch: 2, Attempts: 1, Outbox: true})
		f.deliver(unsent)
		f.advance(leaseTime)
		f.claims(f.store.ClaimOutbox(f.ctx, "a", "payments", 100)).wantOne(doubted, held{Epoch: 2, Attempts: 2, Outbox: true})
		f.deliver(doubted)

		// A redelivery lets the selector choose again.
		f.take("payments")
		_, err := f.store.Redeliver(f.ctx, refused, "operator")
		f.do(err)
		f.wantDelivery(refused, pending)
		f.take("payments", refused)
	})
}

func TestBatchOfADeadProcessIsAdopted(t *testing.T) {
	onBoth(t, func(f *fixture) {
		other := f.otherProcess()
		f.declare()
		sent, refused := f.publish(topic, "k"), f.publish(topic, "refused")
		batch := f.take(topic, sent, refused)
		later := f.publish(topic, "k")

		f.got(other.store.Idle(f.ctx)).want(true)
		f.advance(leaseTime * 3 / 4)
		f.got(other.store.Idle(f.ctx)).want(false)
		f.got(other.store.AdoptPublished(f.ctx)).want(int64(0))

		// A message without a queue was certainly not sent, and stays.
		f.advance(leaseTime / 4)
		f.got(other.store.AdoptPublished(f.ctx)).want(int64(1))
		other.claimKeys("k").wantOne(sent, held{Epoch: 2, Attempts: 2, Outbox: true})
		next := other.take(topic, refused, later)
		f.equal([]bool{next[0].Behind, next[1].Behind}, []bool{false, true})

		// The process was only paused. Its late results change nothing.
		f.finish(topic, batch[:1], txn.Moved{Publication: batch[1], Parked: true})
		f.wantDelivery(sent, pending)
		f.wantDelivery(refused, pending)
		f.take(topic)
	})
}

func TestKeyContinuesOverBothTables(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.declare()
		f.commit("before", withKey("k"), outbox)
		between := f.publish(topic, "k")
		f.commit("after", withKey("k"), outbox)

		f.claimKeys("k").want("before")
		batch := f.take(topic, between)
		f.equal(batch[0].Behind, true)
		f.finish(topic, nil)

		f.deliver("before")
		f.claimKeys("k").wantNone()
		f.claimOne("after", 2).wantNone()

		batch = f.take(topic, between)
		f.equal(batch[0].Behind, false)
		f.finish(topic, nil, txn.Moved{Publication: batch[0]})
		f.claimKeys("k").want(between, "after")

		// A request waits for a published message of its key.
		ahead := f.publish(topic, "l")
		request := f.commit("request", withKey("l"))
		f.equal(request.Head, false)
		f.wantAwaitHead(request.Transaction, "waits")
		f.finish(topic, f.take(topic, ahead))
		f.wantAwaitHead(request.Transaction, "head")
	})
}
