package worker

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// maxRest limits the rest after a batch that has mostly waited for its broker.
const maxRest = 500 * time.Millisecond

// GiveWay rests after a batch of a backlog, if requests crowd an ordered shard key.
// A key serves one request at a time, so it slows down most when a backlog fills the
// cores, and would soon refuse requests.
//
// The rest is at most as long as the batch took. So a key that is always crowded
// leaves backlogs half of their rate.
func (s *Scheduler) GiveWay(ctx context.Context, batchBegan time.Time) {
	if s.hasCrowdedKey() {
		pause.For(ctx, min(time.Since(batchBegan), maxRest))
	}
}
