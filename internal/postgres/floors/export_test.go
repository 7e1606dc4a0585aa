package floors

import (
	"context"

	"github.com/txsvc/txsvc/internal/postgres"
)

// LastSeq returns the sequence number of the present reading.
func LastSeq(ctx context.Context, db *postgres.DB) (int64, error) {
	m, err := readCounters(ctx, db, false)
	return m.seq, err
}
