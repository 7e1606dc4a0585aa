package publishing

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Each batch has to pass the index entries of all messages that were sent since the last vacuum. Autovacuum comes once a minute at
// most, so the relay asks for one itself.
const (
	vacuumAfter = 20_000 // messages
	// vacuumRest is the pause after a vacuum, as a multiple of its time. During a long transaction, vacuums remove nothing.
	vacuumRest = 20
)

// noteRemoved counts messages that have left the table. A vacuum reads the whole index, so it waits for the end of a backlog.
func (s *Sender) noteRemoved(messages int, caughtUp bool) {
	if s.removed.Add(int64(messages)) >= vacuumAfter && caughtUp {
		s.removed.Store(0)
		pause.Wake(s.littered)
	}
}

func (s *Sender) vacuum(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.littered:
		}
		began := time.Now()
		if err := s.ports.Store.VacuumPublished(ctx); err != nil {
			s.log.DebugContext(ctx, "vacuuming published messages; autovacuum does it later", "error", err)
		}
		pause.For(ctx, vacuumRest*time.Since(began))
	}
}
