package delivery

import (
	"context"
	"errors"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
)

// adopt takes over the rows of dead processes. While the poller is asleep, only
// a late COMMIT of a process that has long been dead can add such rows, so one
// search per lease is enough.
func (s *Service) adopt(ctx context.Context) {
	if s.poller.State() == worker.Asleep && time.Since(s.adoptedAt) < s.timing.Lease() {
		return
	}

	s.adoptedAt = time.Now()
	if s.adoptRows(ctx) > 0 {
		s.endSleep()
	}
}

// adoptRows turns the leftovers of dead processes into pending rows: their
// unconfirmed transactions, and the batches of published messages that they
// were sending. It returns the number of rows.
func (s *Service) adoptRows(ctx context.Context) int64 {
	rows, err := s.store.Adopt(ctx)
	if s.published != nil {
		published, publishedErr := s.published.AdoptPublished(ctx)
		rows += published
		err = errors.Join(err, publishedErr)
	}

	if rows > 0 {
		s.log.InfoContext(ctx, "took over unconfirmed messages of a dead process; searching the queues for them",
			"messages", rows)
	}
	if err != nil && ctx.Err() == nil {
		s.log.WarnContext(ctx, "failed to take over the messages of dead processes; retrying", "error", err)
	}

	return rows
}
