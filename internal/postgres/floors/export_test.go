package floors

import (
	"context"

	"github.com/txsvc/txsvc/internal/postgres"
)

// LastPlace returns the place of the present moment.
func LastPlace(ctx context.Context, db *postgres.DB) (int64, error) {
	m, err := readMoment(ctx, db, false)
	return m.place, err
}
