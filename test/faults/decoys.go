package faults

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// hitsWaiters reports whether the half messages behind the offset include one
// of a slow kind, and one of the shop.
func hitsWaiters(halves []remoting.Message, offset int64) bool {
	has := func(prefix string) bool {
		return slices.ContainsFunc(halves, func(m remoting.Message) bool {
			return m.CommitLogOffset > offset && strings.HasPrefix(realTopic(&m), prefix)
		})
	}

	return has(slowTopic) && has(shopTopic)
}

func realTopic(half *remoting.Message) string { return half.Properties.Get("REAL_TOPIC") }

// decoy returns a half message that nobody commits. If consumers see one, it is
// a ghost in its topic.
func decoy(topic string, size int) *remoting.SendRequest {
	return &remoting.SendRequest{Topic: topic, Half: true, Body: []byte(strings.Repeat("d", size))}
}

// bareSize returns how large the broker stores a decoy without topic, group and
// body. The lost records include a decoy for the scratch topic at the offset
// mark. bareSize returns 0 if no record follows that decoy.
func bareSize(lost []remoting.Message, mark int64) int {
	next := slices.IndexFunc(lost, func(m remoting.Message) bool { return m.CommitLogOffset > mark })
	if next < 0 {
		return 0
	}
	return int(lost[next].CommitLogOffset-mark) - len(scratchTopic) - len(rig.ReaderGroup) - 1
}

// refill stores a decoy at the offsets of each lost half message, in the same
// producer group and for the same topic, and rolls the decoys back. An
// END_TRANSACTION with the old offsets then ends a decoy. Under a real load,
// that happens only by chance. refill returns the half messages whose offsets
// it has reused. bare is the result of bareSize.
func (w *world) refill(
	ctx context.Context, broker string, lost []remoting.Message, bare int,
) (reused []remoting.Message, err error) {
	if len(lost) == 0 {
		return nil, nil
	}

	end := lost[0].CommitLogOffset // of the log
	halves := slices.DeleteFunc(slices.Clone(lost), func(m remoting.Message) bool {
		return m.Topic != remoting.HalfTopic
	})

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

	var halfEnd int64 // of the queue of half messages
	for n, half := range halves {
		if half.QueueOffset < halfEnd { // a client without a link has taken an offset
			continue
		}

		group := half.Properties.Get(remoting.PropGroup)
		topic := realTopic(&half)
		size := 1
		if n+1 < len(halves) { // the decoy also fills the room of the other records before the next half message
			size = max(1, int(halves[n+1].CommitLogOffset-end)-bare-len(topic)-len(group))
		}

		if clients[group] == nil {
			clients[group], err = w.connect(ctx, group)
			if err != nil {
				delete(clients, group)
				return reused, err
			}
		}

		sender := clients[group].Sender()
		stored, failed := sendOnce(ctx, sender, broker, decoy(topic, size))
		if failed != nil {
			w.log.WarnContext(ctx, "failed to store a decoy", "error", failed)
			break
		}
		end = stored.CommitLogOffset + int64(bare+len(topic)+len(group)+size)
		halfEnd = stored.QueueOffset + 1

		rollBacks = append(rollBacks, func() {
			// A decoy that stays undecided is never committed either.
			_ = sender.EndTransaction(ctx, broker, &remoting.EndRequest{
				UniqKey:         stored.UniqKey,
				CommitLogOffset: stored.CommitLogOffset,
				HalfQueueOffset: stored.QueueOffset,
				Decision:        remoting.Rollback,
				Connection:      stored.Connection,
			})
		})
		if stored.CommitLogOffset == half.CommitLogOffset && stored.QueueOffset == half.QueueOffset {
			reused = append(reused, half)
		}
	}

	return reused, nil
}

// sendOnce repeats a message only while it is certainly not stored. A broker
// that has just started may be busy or unknown.
func sendOnce(
	ctx context.Context, sender remoting.Sender, broker string, m *remoting.SendRequest,
) (stored remoting.SendResult, err error) {
	_ = retry(ctx, 20*time.Second, func() error {
		stored, err = sender.Send(ctx, broker, m)
		if errors.Is(err, remoting.ErrReplyMissing) {
			return nil
		}
		return err
	})
	return stored, err
}
