package floors_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/postgres/floors"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func lastSeq(e *pgtest.Env) int64 {
	e.T.Helper()

	seq, err := floors.LastSeq(e.T.Context(), e.Store.DB)
	if err != nil {
		e.T.Fatal(err)
	}
	return seq
}

func TestLastSeq(t *testing.T) {
	e := pgtest.New(t)

	for _, c := range []struct {
		change string
		want   int64
	}{
		{`ALTER SEQUENCE txsvc.seq RESTART`, 0},
		{`SELECT nextval('txsvc.seq')`, 1},
		{`SELECT setval('txsvc.seq', 50, false)`, 49},
		{`SELECT setval('txsvc.seq', 50)`, 50},
	} {
		e.Exec(c.change)
		if got := lastSeq(e); got != c.want {
			t.Errorf("%s: got sequence number %d, want %d", c.change, got, c.want)
		}
	}
}

// takeSecondSeq gives out the sequence number 2 again and again. After setval, each
// nextval writes to the write-ahead log.
const takeSecondSeq = `SELECT count(setval('txsvc.seq', 1) + nextval('txsvc.seq'))
	FROM generate_series(1, 500000)`

// While nextval writes to the log, the sequence's row is 32 sequence numbers ahead. A
// floor at that sequence number would hide the next messages.
func TestLastSeqIsNeverAhead(t *testing.T) {
	e := pgtest.New(t)
	e.Exec(`SELECT setval('txsvc.seq', 1)`)

	written := make(chan struct{})
	go func() {
		defer close(written)
		e.Exec(takeSecondSeq)
	}()
	defer func() { <-written }()

	for reads := 1; ; reads++ {
		if got := lastSeq(e); got > 2 {
			t.Fatalf("read %d: got sequence number %d, want at most 2", reads, got)
		}

		select {
		case <-written:
			return
		default:
		}
	}
}
