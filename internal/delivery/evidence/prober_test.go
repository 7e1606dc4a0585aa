package evidence

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// cluster has two fake brokers: broker-a stores index probes and reports how
// far they have come, and broker-b never answers.
type cluster struct {
	reach      txn.Reach
	reachErr   error
	sendErr    error
	sent, back []txn.Half
	message    txn.Message // the last index probe that was sent
}

func (c *cluster) Brokers() []string { return []string{"broker-b", "broker-a"} }

func (c *cluster) Probe(ctx context.Context, broker string) error {
	if broker == "broker-b" {
		<-ctx.Done()
		return ctx.Err()
	}

	time.Sleep(time.Millisecond)
	return nil
}

func (c *cluster) NewUniqKey() string { return "fresh" }

func (c *cluster) SendHalf(_ context.Context, m txn.Message) (txn.Half, error) {
	if c.sendErr != nil {
		return txn.Half{}, c.sendErr
	}

	c.message = m
	h := txn.Half{UniqKey: m.UniqKey, Broker: m.Queue.Broker, CommitLogOffset: int64(len(c.sent))}
	c.sent = append(c.sent, h)

	return h, nil
}

func (c *cluster) Reach(context.Context, txn.Half) (txn.Reach, error) { return c.reach, c.reachErr }

func (c *cluster) prober(e *Evidence) *Prober {
	rollback := func(_ context.Context, h txn.Half) { c.back = append(c.back, h) }
	return NewProber(e, health.NewBoard(timing), c, c, rollback, slog.New(slog.DiscardHandler))
}

// TestProbesProveExpiry: for a broker that answers, earlier requests have expired
// within Timing.Quiet and three rounds of the prober.
func TestProbesProveExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		c := &cluster{reach: txn.ReachIndex}
		p := c.prober(e)
		start := time.Now()
		round := func() {
			p.Probe(t.Context())
			time.Sleep(timing.ProbeInterval)
			p.FollowIndexes(t.Context())
			synctest.Wait()
		}

		wait := time.Duration(1)
		for wait > 0 && time.Since(start) < time.Minute {
			round()
			wait, _ = e.Expired("broker-a", "t", start)
		}

		if took := time.Since(start); took > timing.QuietPeriod()+3*timing.ProbeInterval {
			t.Errorf("it took %s until what came before the start had expired", took)
		}
		if wait, _ := e.Expired("broker-a", "t", time.Now()); wait == 0 {
			t.Error("what comes now has expired at once")
		}
		if wait, _ := e.Expired("broker-b", "t", start); wait == 0 {
			t.Error("the broker that never answers has an expired request")
		}

		allRolledBack := len(c.sent) > 0 && len(c.back) == len(c.sent)
		isProbe := c.message.Kind == txn.ProbeKind && c.message.TxID == "" && c.message.Topic == "t"
		if !allRolledBack || !isProbe {
			t.Errorf("%d index probes were sent, %d rolled back, the last of %+v; want some, all, and no transaction's",
				len(c.sent), len(c.back), c.message)
		}
	})
}

// TestFollowIndexes: the broker's answers about an index probe decide whether
// messages are looked up in the index or in queues.
func TestFollowIndexes(t *testing.T) {
	notTold := &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonWithheld}
	noQueue := &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonNoQueue}
	for name, tc := range map[string]struct {
		cluster *cluster
		want    source
	}{
		"the index knows it":                       {&cluster{reach: txn.ReachIndex}, byIndex},
		"it is nowhere yet":                        {&cluster{}, byIndex},
		"it stays in its queue":                    {&cluster{reach: txn.ReachQueue}, byQueue},
		"the broker does not tell":                 {&cluster{reachErr: notTold}, byTime},
		"there is no topic for it":                 {&cluster{sendErr: noQueue}, byTime},
		"the broker does not answer at the moment": {&cluster{reachErr: errors.New("away")}, byIndex},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := New(timing)
				p := tc.cluster.prober(e)

				for range int(timing.IndexProbeTimeout/timing.ProbeInterval) + 2 {
					e.Expired("broker-a", "t", time.Now())
					p.FollowIndexes(t.Context())
					synctest.Wait()
					time.Sleep(timing.ProbeInterval)
				}

				if got := e.stateOf("broker-a").index.source; got != tc.want {
					t.Errorf("got source %d, want %d", got, tc.want)
				}
			})
		})
	}
}

// TestAnIndexThatDidNotTell: a failed index is checked at intervals, even
// without calls of Expired, to notice when it works again.
func TestAnIndexThatDidNotTell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		c := &cluster{reachErr: &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonWithheld}}
		p := c.prober(e)

		e.Expired("broker-a", "t", time.Now())
		p.FollowIndexes(t.Context())
		synctest.Wait()
		if e.Indexed("broker-a") || len(e.Degraded()) != 1 {
			t.Error("the index is believed although the broker does not tell")
		}

		c.reach = txn.ReachIndex
		c.reachErr = nil
		time.Sleep(timing.IndexProbePeriod())
		p.FollowIndexes(t.Context())
		synctest.Wait()
		if e.Indexed("broker-a") {
			t.Error("looked at although nobody asks and little time has passed")
		}

		time.Sleep(recheckInterval)
		p.FollowIndexes(t.Context())
		synctest.Wait()
		if !e.Indexed("broker-a") || len(e.Degraded()) > 0 {
			t.Error("it was not noticed that the index tells again")
		}
	})
}

// TestNobodyAsks: no index probe is sent while nobody asks for evidence.
func TestNobodyAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		c := &cluster{}
		p := c.prober(e)

		p.FollowIndexes(t.Context())
		synctest.Wait()
		e.Expired("broker-a", "t", time.Now())
		time.Sleep(timing.IndexProbePeriod())
		p.FollowIndexes(t.Context())
		synctest.Wait()

		if len(c.sent) > 0 {
			t.Errorf("%d index probes were sent, want none", len(c.sent))
		}
	})
}

// slowCluster has a broker whose every answer takes a while, a quick one, and a
// silent one.
type slowCluster struct{ delay time.Duration }

func (slowCluster) Brokers() []string  { return []string{"slow", "quick", "silent"} }
func (slowCluster) NewUniqKey() string { return "fresh" }

func (c slowCluster) Probe(ctx context.Context, broker string) error {
	delays := map[string]time.Duration{"slow": c.delay, "quick": time.Millisecond, "silent": time.Hour}
	pause.For(ctx, delays[broker])

	return ctx.Err()
}

func (c slowCluster) SendHalf(ctx context.Context, m txn.Message) (txn.Half, error) {
	return txn.Half{Broker: m.Queue.Broker}, c.Probe(ctx, m.Queue.Broker)
}

func (c slowCluster) Reach(ctx context.Context, h txn.Half) (txn.Reach, error) {
	return txn.ReachIndex, c.Probe(ctx, h.Broker)
}

// TestEvidenceFromASlowBroker: a broker gives evidence although its answers take longer
// than the interval of the probes, and neither it nor a silent one delays another.
func TestEvidenceFromASlowBroker(t *testing.T) {
	for _, delay := range []time.Duration{600 * time.Millisecond, 2800 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			e := New(timing)
			board := health.NewBoard(timing)
			c := slowCluster{delay}
			rollback := func(ctx context.Context, h txn.Half) { _ = c.Probe(ctx, h.Broker) }
			p := NewProber(e, board, c, c, rollback, slog.New(slog.DiscardHandler))
			defer p.Wait()

			start := time.Now()
			expired := make(map[string]time.Duration)
			for time.Since(start) < time.Minute {
				time.Sleep(timing.ProbeInterval)
				for _, broker := range c.Brokers() {
					if wait, _ := e.Expired(broker, "t", start); wait == 0 && expired[broker] == 0 {
						expired[broker] = time.Since(start)
					}
				}

				if got := board.State("slow"); time.Since(start) > 10*time.Second && got != health.Slow {
					t.Fatalf("%s: got a broker that is %s after %s, want slow", delay, got, time.Since(start))
				}

				p.Probe(t.Context())
				p.FollowIndexes(t.Context())
			}

			limit := timing.QuietPeriod() + 3*timing.ProbeInterval
			for broker, want := range map[string]time.Duration{"quick": limit, "slow": limit + 7*delay} {
				if got := expired[broker]; got == 0 || got > want {
					t.Errorf("%s: got evidence of the %s broker after %s (0: never), want at most %s", delay, broker, got, want)
				}
			}
			if got := board.State("silent"); expired["silent"] != 0 || got != health.Silent {
				t.Errorf("got a broker that is %s, with evidence after %s; want silent, and none", got, expired["silent"])
			}
		})
	}
}
