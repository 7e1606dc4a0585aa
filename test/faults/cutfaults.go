package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// cutFaults make a broker lose the end of its commit log.
var cutFaults = []fault{
	{name: "power-cut", about: "a broker loses the last seconds of its log while local transactions wait, and gives their offsets out again", proves: true, draw: powerCut},
	{name: "slave-takes-over", about: "the same, and another master continues the log, at another address", proves: true, heavy: true, draw: slaveTakesOver},
}

const (
	// takenOver is the broker that has a stand-in, and linkStandIn the link to the stand-in.
	takenOver   = 0
	linkStandIn = "stand-in"
)

func powerCut(r *rand.Rand) event { return loseLog(r, r.IntN(brokerCount), false) }

func slaveTakesOver(r *rand.Rand) event { return loseLog(r, takenOver, true) }

// loseLog cuts the log of the i-th broker while the local transactions of the slow kinds and of the shop wait for a lock. Before
// any client reaches the broker again, decoys take the offsets of the lost half messages. Then the waiting transactions commit.
//
// The shop is not killed meanwhile, and keeps its database. It has a message only in memory and in the half message, so nobody
// could deliver the message after both were lost.
func loseLog(r *rand.Rand, i int, standIn bool) event {
	span, wait := between(r, 2*time.Second, 4*time.Second), between(r, 0, 3*time.Second)
	name := devstack.BrokerName(i)
	length := span + wait + 15*time.Second
	if standIn {
		length += 15 * time.Second
	}
	return event{
		detail: fmt.Sprintf("%s loses %s, and transactions commit %s after its start", name, span, wait), length: length,
		holds: append(eachLink(name), partBroker(i), partGates, partDatabase, partBeside, partBesideLink(linkDatabase)),
		run: func(ctx context.Context, w *world) (string, error) {
			next := w.stack.Broker(i)
			if standIn {
				next = w.standIn
			}
			proof, err := w.cutUnderLock(ctx, i, next, span, wait)
			if err == nil && standIn {
				pause.For(ctx, 10*time.Second) // clients ask for the address of a master that often
				next.Kill()
				err = w.startBroker(i)
			}
			return proof, errors.Join(err, w.drainShop(ctx))
		},
	}
}

// cutUnderLock cuts the last span off the log of the i-th broker, and starts next with the store. It frees the waiting
// transactions after wait.
func (w *world) cutUnderLock(ctx context.Context, i int, next *devstack.Process, span, wait time.Duration) (proof string, err error) {
	whole, name := context.WithoutCancel(ctx), devstack.BrokerName(i)
	// The lost span begins with a decoy, which also shows how large the broker stores one.
	var first remoting.SendResult
	err = retry(whole, settleLimit, func() (err error) {
		first, err = w.mq.Sender().Send(whole, name, decoy(scratchTopic, 1))
		return err
	})
	if err != nil {
		return "", fmt.Errorf("marking the beginning of the cut: %w", err)
	}
	free, err := w.closeGates(whole)
	if err != nil {
		return "", err
	}
	defer free()
	hold(ctx, span)
	_ = retry(ctx, holdLimit, func() error { // without waiters, the cut still happens, and lacks its proof
		if _, closed, _ := w.waitingSince(ctx, time.Now()); closed < gates {
			return errors.New("nobody waits at a gate")
		}
		return nil
	})
	killed := time.Now()
	records, err := rig.CutLog(w.stack, i, first.CommitLogOffset)
	if err != nil {
		return "", err
	}
	lost, _ := remoting.DecodeMessages(records) // the kill may have torn the last record, which no consumer has seen then
	w.cuts.add(name, lost)
	links := slices.Concat(w.links(name, allReplicas...), w.links(linkStandIn, allReplicas...))
	each(links, (*link).refuse)
	err = startProcess(next)
	var reused []remoting.Message
	if err == nil {
		reused, err = w.refill(whole, name, lost)
	}
	each(links, (*link).heal)
	pause.For(ctx, wait)
	waiting, closed, failed := w.waitingSince(ctx, killed)
	if err = errors.Join(err, failed); err != nil || closed < gates || !hitsWaiters(reused) {
		return "", err
	}
	return fmt.Sprintf("%d records were lost, decoys took the offsets of %d half messages, and %d transactions waited across the cut", len(lost), len(reused), waiting), nil
}

// hitsWaiters reports whether the half messages include one of a slow kind, and one of the shop.
func hitsWaiters(halves []remoting.Message) bool {
	has := func(prefix string) bool {
		return slices.ContainsFunc(halves, func(m remoting.Message) bool { return strings.HasPrefix(realTopic(&m), prefix) })
	}
	return has(slowTopic) && has(shopTopic)
}

func realTopic(half *remoting.Message) string { return half.Properties.Get("REAL_TOPIC") }

// decoy returns a half message that nobody commits. If consumers see one, it is a ghost in its topic.
func decoy(topic string, size int) *remoting.SendRequest {
	return &remoting.SendRequest{Topic: topic, Half: true, Body: []byte(strings.Repeat("d", size))}
}

// refill stores a decoy at the offsets of each lost half message, in the same producer group and for the same topic, and rolls the
// decoys back. An END_TRANSACTION with the old offsets then ends a decoy. Under a real load, that happens only by chance. refill
// returns the half messages whose offsets it has reused.
func (w *world) refill(ctx context.Context, broker string, lost []remoting.Message) (reused []remoting.Message, err error) {
	if len(lost) < 2 {
		return nil, nil
	}
	bare := int(lost[1].CommitLogOffset-lost[0].CommitLogOffset) - len(scratchTopic) - len(readerGroup) - 1 // a decoy without topic, group and body
	halves := slices.DeleteFunc(slices.Clone(lost), func(m remoting.Message) bool { return m.Topic != remoting.HalfTopic })
	clients := make(map[string]*remoting.Client) // by producer group
	var rollBacks []func()
	defer func() {
		for _, rollBack := range rollBacks { // only now, because the broker writes about them into its log
			rollBack()
		}
		for _, c := range clients {
			_ = c.Close(ctx)
		}
	}()
	for n, half := range halves {
		group, topic, size := half.Properties.Get(remoting.PropGroup), realTopic(&half), 1
		if n+1 < len(halves) { // the decoy also fills the room of the other records before the next half message
			size = max(1, int(halves[n+1].CommitLogOffset-half.CommitLogOffset)-bare-len(topic)-len(group))
		}
		if clients[group] == nil {
			if clients[group], err = w.connect(ctx, group); err != nil {
				delete(clients, group)
				return reused, err
			}
		}
		sender := clients[group].Sender()
		stored, failed := sendOnce(ctx, sender, broker, decoy(topic, size))
		if failed != nil {
			w.log.WarnContext(ctx, "a decoy was not stored", "error", failed)
			break
		}
		rollBacks = append(rollBacks, func() {
			_ = sender.EndTransaction(ctx, broker, &remoting.EndRequest{ // a decoy that stays undecided is never committed either
				UniqKey: stored.UniqKey, CommitLogOffset: stored.CommitLogOffset, HalfQueueOffset: stored.QueueOffset, Decision: remoting.Rollback,
				Connection: stored.Connection,
			})
		})
		if stored.CommitLogOffset == half.CommitLogOffset && stored.QueueOffset == half.QueueOffset {
			reused = append(reused, half)
		}
	}
	return reused, nil
}

// sendOnce repeats a message only while it is certainly not stored. A broker that has just started may be busy or unknown.
func sendOnce(ctx context.Context, sender remoting.Sender, broker string, m *remoting.SendRequest) (stored remoting.SendResult, err error) {
	_ = retry(ctx, 20*time.Second, func() error {
		if stored, err = sender.Send(ctx, broker, m); errors.Is(err, remoting.ErrReplyMissing) {
			return nil
		}
		return err
	})
	return stored, err
}

// cut is the part of its log that a broker has lost.
type cut struct {
	broker   string
	from     int64              // the offset in the commit log
	messages []remoting.Message // all records, including half messages
}

// cuts has all cuts of a run. It is safe for concurrent use.
type cuts struct {
	mu      sync.Mutex
	list    []cut
	visible map[string]bool // the TX_IDs of the lost messages that consumers could see
}

func (c *cuts) add(broker string, lost []remoting.Message) {
	if len(lost) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = append(c.list, cut{broker, lost[0].CommitLogOffset, lost})
	if c.visible == nil {
		c.visible = make(map[string]bool)
	}
	for _, m := range lost {
		if strings.HasPrefix(m.Topic, "faults-") {
			c.visible[m.Properties.Get(propTxID)] = true
		}
	}
}

// has reports whether the visible message with this TX_ID was cut off.
func (c *cuts) has(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.visible[id]
}

func (c *cuts) all() []cut {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.list)
}
