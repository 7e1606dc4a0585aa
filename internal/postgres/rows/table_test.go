package rows_test

import (
	"errors"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func TestRunFindsNothing(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	if _, err := e.Store.Find(t.Context(), "nobody"); !errors.Is(err, txn.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
}
