package published

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// ArchiveInHalves lets a test stop in the middle of FinishPublished.
func (m *Messages) ArchiveInHalves(ctx context.Context, topics []string, sent []txn.Publication, at time.Time) error {
	return m.archiveInHalves(ctx, topics, sent, at)
}
