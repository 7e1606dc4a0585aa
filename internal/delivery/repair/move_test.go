package repair

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	crowdGroups    = 300
	crowdRoundTrip = 15 * time.Millisecond
)

// crowd is a company with one topic, whose many groups are all beyond the end of each
// queue until a reset.
type crowd struct {
	*company
	resets    atomic.Int64
	longest   time.Duration // of the passes under the lease of the loss
	claimedAt time.Time
}

func (*crowd) AllTopics(context.Context) (all, noRewind []string, err error) {
	return []string{"t"}, nil, nil
}

func (c *crowd) GroupOffsets(context.Context, string, txn.Queue) (groups []txn.GroupOffset, _ error) {
	offset := int64(3600)
	if c.resets.Load() > 0 {
		offset = 3590
	}

	for i := range crowdGroups {
		groups = append(groups, txn.GroupOffset{Group: fmt.Sprint("g", i), Offset: &offset, Consumers: []string{"a"}})
	}
	return groups, nil
}

func (*crowd) AuditRewind(_ context.Context, _, _ string, rewind func() bool) error {
	time.Sleep(crowdRoundTrip)
	rewind()
	time.Sleep(crowdRoundTrip)

	return nil
}

func (c *crowd) Rewind(context.Context, *txn.Truncation, string, int64) (string, error) {
	time.Sleep(crowdRoundTrip)
	c.resets.Add(1)

	return "", nil
}

func (c *crowd) ClaimLoss(ctx context.Context, broker string, at time.Time, lease time.Duration) (*txn.Loss, error) {
	c.claimedAt = time.Now()
	return c.company.ClaimLoss(ctx, broker, at, lease)
}

func (c *crowd) ReleaseLoss(context.Context, *txn.Loss, time.Duration) error {
	c.longest = max(c.longest, time.Since(c.claimedAt))
	return nil
}

// TestMovesEndWithinTheLease: after the lease, another replica would repeat the moves.
func TestMovesEndWithinTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &crowd{company: &company{world: newWorld()}}
		c.truncate(10)

		timing := txn.DefaultTiming()
		timing.ProbeInterval = 20 * time.Second // few checks keep the test short
		ports := Ports{Store: c, Logs: c, Consumers: c, Evidence: c, Wake: func() {}}
		known := txn.KnownBroker{
			Name: "a", IncarnationChanged: true, NoticedAt: time.Now(), SeenAt: time.Now().Add(-time.Minute),
		}
		if _, err := NewReconciler(ports, Config{}, timing).Repair(t.Context(), known); err != nil {
			t.Fatal(err)
		}

		if got, want := c.resets.Load(), int64(crowdGroups*companyQueues); got != want {
			t.Errorf("got %d resets, want %d", got, want)
		}
		if c.longest > timing.Lease() {
			t.Errorf("got a pass of %s, want at most %s", c.longest, timing.Lease())
		}
	})
}
