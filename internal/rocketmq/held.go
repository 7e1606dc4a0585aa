package rocketmq

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// A broker stores half messages in queue 0 of one topic. When half messages are
// ended, it writes their offsets into a record in queue 0 of another topic. For
// each check-back, it stores the half message again at the end of the queue.
// The offsets of a consumer group say how far the broker has processed both
// queues (TransactionalMessageServiceImpl.check). After transactionCheckMax
// check-backs, the broker gives up and moves the half message to a third topic.
const (
	endedTopic   = "RMQ_SYS_TRANS_OP_HALF_TOPIC"
	givenUpTopic = "TRANS_CHECK_MAX_TIME_TOPIC"
	scannerGroup = "CID_RMQ_SYS_TRANS"
	// propFirstOffset is the first offset of a half message with an immunity
	// time, which the broker has since stored again.
	propFirstOffset = "TRAN_PREPARED_QUEUE_OFFSET"
)

const (
	// maxHeld is the largest number of half messages that Held returns for a
	// broker. It is also the limit for those that the broker has given up.
	maxHeld = 100
	// maxHeldPulls is the largest number of pull requests for each queue. Each
	// reads up to heldBatchSize messages. If that is not enough, the result is
	// reported as incomplete.
	maxHeldPulls  = 512
	heldBatchSize = 32
	// minHeldAge is the age up to which Held ignores half messages without a
	// check-back. They probably belong to running requests, and the broker
	// records an END_TRANSACTION up to 3 s late (transactionOpBatchInterval).
	minHeldAge = 10 * time.Second
)

// Held returns the half messages of the producer group that are neither
// committed nor rolled back. It limits what it reads from each broker
// (maxHeld, maxHeldPulls), so the result may be incomplete.
func (c *Client) Held(ctx context.Context) txn.HeldHalves {
	brokers := c.Brokers()
	looks := make([]txn.HalfScan, len(brokers))
	found := make([][]txn.HeldHalf, len(brokers))

	var g errgroup.Group
	for i, broker := range brokers {
		g.Go(func() error {
			looks[i], found[i] = c.heldByBroker(ctx, broker)
			return nil
		})
	}
	_ = g.Wait()

	held := txn.HeldHalves{Items: slices.Concat(found...), Brokers: looks}
	slices.SortFunc(held.Items, compareHeld)

	return held
}

// heldByBroker returns the open half messages of one broker, and says whether
// the list is complete.
func (c *Client) heldByBroker(ctx context.Context, broker string) (txn.HalfScan, []txn.HeldHalf) {
	look := txn.HalfScan{Broker: broker}
	if c.featuresOf(ctx, broker).rocksDB {
		look.Detail = "the broker keeps half messages in RocksDB, which cannot be read from outside"
		return look, nil
	}

	h := &heldReader{
		c:        c,
		broker:   broker,
		complete: true,
		ended:    make(map[int64]bool),
		found:    make(map[string]txn.HeldHalf),
	}
	if err := h.readAll(ctx); err != nil {
		c.log.WarnContext(ctx, "failed to list half messages", "broker", broker, "error", err)
		h.complete = false
		look.Detail = txn.FailureReason(QueryError(err, "looking for half messages"))
	}
	look.Complete = h.complete

	var found []txn.HeldHalf
	for _, half := range h.found {
		found = append(found, half)
	}

	return look, found
}

// compareHeld sorts half messages by age. Those that the broker has given up
// come last.
func compareHeld(a, b txn.HeldHalf) int {
	if a.GivenUp != b.GivenUp {
		if a.GivenUp {
			return 1
		}
		return -1
	}

	return cmp.Or(a.StoredAt.Compare(b.StoredAt), cmp.Compare(a.Message.UniqKey, b.Message.UniqKey))
}

// heldReader reads the half messages of one broker.
type heldReader struct {
	c        *Client
	broker   string
	complete bool
	ended    map[int64]bool          // offsets of ended half messages
	found    map[string]txn.HeldHalf // by message id, which all copies share
}

func (h *heldReader) readAll(ctx context.Context) error {
	if err := h.readEnded(ctx); err != nil {
		return err
	}
	if err := h.readHalves(ctx); err != nil {
		return err
	}
	return h.readGivenUp(ctx)
}

// readEnded reads the records about ended half messages that the broker has not
// processed yet.
func (h *heldReader) readEnded(ctx context.Context) error {
	from, err := h.scannedOffset(ctx, endedTopic)
	if err != nil {
		return err
	}

	return h.read(ctx, endedTopic, from, func(m *remoting.Message) bool {
		// Before RocketMQ 5.0, a record has one offset and no comma.
		for offset := range strings.SplitSeq(string(m.Body), ",") {
			if n, err := strconv.ParseInt(offset, 10, 64); err == nil {
				h.ended[n] = true
			}
		}
		return true
	})
}

func (h *heldReader) readHalves(ctx context.Context) error {
	from, err := h.scannedOffset(ctx, remoting.HalfTopic)
	if err != nil {
		return err
	}

	return h.read(ctx, remoting.HalfTopic, from, func(m *remoting.Message) bool {
		first, err := strconv.ParseInt(m.Properties.Get(propFirstOffset), 10, 64)
		if h.ended[m.QueueOffset] || err == nil && h.ended[first] {
			return true
		}

		if half, ok := h.toHeldHalf(m); ok && (half.Checks > 0 || time.Since(half.StoredAt) > minHeldAge) {
			h.found[half.Message.UniqKey] = half // the newest copy has the number of check-backs
		}

		return len(h.found) < maxHeld
	})
}

// readGivenUp reads the newest half messages that the broker has given up.
func (h *heldReader) readGivenUp(ctx context.Context) error {
	end, err := h.c.remote.Reader().MaxOffset(ctx, h.broker, givenUpTopic, 0)
	if err != nil || end == 0 { // the broker creates the topic when it first needs it
		return err
	}

	return h.read(ctx, givenUpTopic, max(0, end-maxHeld), func(m *remoting.Message) bool {
		if half, ok := h.toHeldHalf(m); ok {
			half.GivenUp = true
			h.found[half.Message.UniqKey] = half
		}
		return true
	})
}

// scannedOffset returns the offset up to which the broker has processed the queue.
func (h *heldReader) scannedOffset(ctx context.Context, topic string) (int64, error) {
	offset, err := h.c.remote.Reader().ConsumerOffset(ctx, h.broker, scannerGroup, topic, 0)
	if remoting.IsCode(err, remoting.CodeQueryNotFound) {
		return h.c.remote.Reader().MinOffset(ctx, h.broker, topic, 0)
	}
	return offset, err
}

// read calls take for the messages in the topic's only queue, from an offset to
// the current end, until take returns false. It skips most ended half messages
// without reading them, because there are many.
func (h *heldReader) read(ctx context.Context, topic string, from int64, take func(*remoting.Message) bool) error {
	end, err := h.c.remote.Reader().MaxOffset(ctx, h.broker, topic, 0)
	if err != nil {
		return err
	}

	for pulls := 0; ; pulls++ {
		for topic == remoting.HalfTopic && h.ended[from] {
			from++
		}

		if from >= end {
			return nil
		}
		if pulls == maxHeldPulls {
			h.complete = false
			return nil
		}

		result, err := h.c.remote.Reader().Pull(ctx, h.broker, recoveryGroup, topic, 0, from, heldBatchSize, 0)
		if err != nil {
			return err
		}

		for i := range result.Messages {
			if !take(&result.Messages[i]) {
				h.complete = false
				return nil
			}
		}

		if result.NextOffset <= from {
			return nil
		}
		from = result.NextOffset
	}
}

// toHeldHalf returns a half message with its original topic and queue, without its
// body. It returns false for half messages of other groups, and for the
// service's own index probes and trials.
func (h *heldReader) toHeldHalf(m *remoting.Message) (txn.HeldHalf, bool) {
	if !h.c.ownsHalf(m) {
		return txn.HeldHalf{}, false
	}

	half := txn.HeldHalf{Message: fromStoredHalf(h.broker, m), StoredAt: time.UnixMilli(m.BornAt)}
	half.Message.Body = nil
	half.Message.Properties = nil
	half.Checks, _ = strconv.Atoi(m.Properties.Get(remoting.PropCheckTimes))

	return half, true
}
