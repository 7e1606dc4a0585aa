package rocketmq

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// features has facts from a broker's configuration. A broker reads these
// settings only when it starts, so they are valid as long as the connection.
type features struct {
	connectedAt time.Time     // when the connection was made
	known       bool          // false: the broker did not answer, and will be asked again
	dledger     bool          // DLedger replicates the broker's log
	levels      []string      // the delays of its delay levels, beginning with level 1
	rocksDB     bool          // the broker stores half messages only in RocksDB
	noTimer     bool          // the broker refuses messages with a time of delivery
	maxDelay    time.Duration // how far ahead this time may be; 0: not known
	stamp       remoting.Stamp
	askedAt     time.Time
}

// featureCache caches the startup settings of brokers, by broker name.
type featureCache struct {
	inflight singleflight.Group
	mu       sync.Mutex
	byBroker map[string]features
}

// featuresOf returns the broker's startup settings. It asks the broker once for
// each connection. If the broker does not answer, the field known is false.
func (c *cluster) featuresOf(ctx context.Context, broker string) features {
	connectedAt, connected := c.remote.ConnectedSince(broker)

	cache := &c.featureCache
	cache.mu.Lock()
	feats := cache.byBroker[broker]
	cache.mu.Unlock()

	fresh := feats.connectedAt.Equal(connectedAt) && (feats.known || time.Since(feats.askedAt) < settingsRetryInterval)
	if !connected || fresh {
		return feats
	}

	answer, _, _ := cache.inflight.Do(broker, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timing.ShortTimeout)
		defer cancel()

		config, err := c.remote.Admin().BrokerConfig(ctx, broker)
		if err != nil {
			c.log.DebugContext(ctx, "failed to read the broker's configuration", "broker", broker, "error", err)
		}

		next := features{
			connectedAt: connectedAt,
			known:       err == nil,
			dledger:     config["enableDLegerCommitLog"] == "true",
			levels:      strings.Fields(config["messageDelayLevel"]),
			rocksDB:     config["transRocksDBEnable"] == "true" && config["transWriteOriginTransHalfEnable"] == "false",
			noTimer:     config["timerWheelEnable"] == "false",
			stamp:       remoting.Stamp{Cluster: config["brokerClusterName"], Region: config["regionId"], TraceOn: config["traceOn"]},
			askedAt:     time.Now(),
		}
		next.maxDelay, _ = time.ParseDuration(config["timerMaxDelaySec"] + "s")

		cache.mu.Lock()
		defer cache.mu.Unlock()
		cache.byBroker[broker] = next

		return next, nil
	})

	return answer.(features) //nolint:forcetypeassert // the function above returns nothing else
}

// stampProperties returns the properties that the broker adds to single messages.
// Without the region, Java's consumers record no message trace. It asks the broker only
// before the first reply to a send, and assumes the defaults if that fails.
func (c *cluster) stampProperties(broker string) remoting.Properties {
	stamp := c.remote.Stamp(broker)

	var configured remoting.Stamp
	if stamp.Region == "" {
		configured = c.featuresOf(c.ctx, broker).stamp
	}

	return remoting.Properties{
		{Name: remoting.PropCluster, Value: cmp.Or(stamp.Cluster, configured.Cluster, "DefaultCluster")},
		{Name: remoting.PropRegion, Value: cmp.Or(stamp.Region, configured.Region, "DefaultRegion")},
		{Name: remoting.PropTraceOn, Value: cmp.Or(stamp.TraceOn, configured.TraceOn, "true")},
	}
}

// defaultLevels are RocketMQ's default delay levels, for brokers whose own are
// not known.
var defaultLevels = strings.Fields("1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h")

// levelRefusal returns the error for a delay level that the broker does not
// have, or nil. The broker would not refuse such a message, but use its last
// level.
func (c *cluster) levelRefusal(ctx context.Context, m *txn.Message) *txn.SendError {
	levels := defaultLevels
	if feats := c.featuresOf(ctx, m.Queue.Broker); feats.known && len(feats.levels) > 0 {
		levels = feats.levels
	}

	if m.DelayLevel <= len(levels) {
		return nil
	}

	return InvalidFieldError(txn.FieldDelayLevel,
		fmt.Sprintf("must be a level from 1 to %d: %s", len(levels), strings.Join(levels, " ")))
}

// timeRefusal returns the error for a time of delivery that the broker refuses,
// or nil. Senders that do not wait for the broker could not report its answer.
func (c *cluster) timeRefusal(ctx context.Context, m *txn.Message) *txn.SendError {
	version := c.remote.BrokerVersion(m.Queue.Broker) // 0: not known yet, because the broker cannot be reached
	if version != 0 && version < remoting.VersionTimer {
		return InvalidFieldError(txn.FieldDeliverAt,
			"the broker's RocketMQ is older than 5.0 and cannot deliver at a given time: use delay_level")
	}

	feats := c.featuresOf(ctx, m.Queue.Broker)
	switch {
	case feats.noTimer:
		return InvalidFieldError(txn.FieldDeliverAt, textNoTimer)
	case feats.maxDelay > 0 && time.Until(m.DeliverAt) > feats.maxDelay:
		return InvalidFieldError(txn.FieldDeliverAt, textTooFarAhead)
	}

	return nil
}

// classifyForBroker returns the meaning of a broker's answer. With DLedger, the same
// answer may mean that the followers did not confirm the message in time. Such
// a message is in the leader's log, and becomes visible when they confirm. If
// it is not known whether the broker uses DLedger, classifyForBroker assumes that it
// does.
func (c *cluster) classifyForBroker(broker string, answer *remoting.BrokerError) knownAnswer {
	known := classify(answer)
	if known.dledgerMeaning == (answerMeaning{}) ||
		known.dledgerBeforeVersion != 0 && c.remote.BrokerVersion(broker) >= known.dledgerBeforeVersion {
		return known
	}

	if feats := c.featuresOf(c.ctx, broker); feats.dledger || !feats.known {
		known.meaning = known.dledgerMeaning
	}

	return known
}
