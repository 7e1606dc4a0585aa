//go:build full || long

package counts

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

const (
	// warmUp is the number of messages after which a session has settled on its plans.
	warmUp = 15
	// counted is the number of messages whose instructions count.
	counted = 50
)

// recording has the transactions of each message of a way.
type recording [][]transaction

// counter is a PostgreSQL under Valgrind. Each call of pg_sleep makes Valgrind
// write the session's instructions since the previous call into a file.
type counter struct {
	url, dir string
	prepared map[string][]byte
}

// restartCounting replaces the stack's PostgreSQL with a counter on the same data.
func restartCounting(t *testing.T, stack *devstack.Stack, prepared map[string][]byte) counter {
	t.Helper()

	valgrind, err := exec.LookPath("valgrind")
	must(t, err)
	must(t, stack.Postgres().Stop(t.Context()))

	spec := stack.Postgres().Spec()
	spec.Args = slices.Concat([]string{valgrind, "--tool=callgrind", "--dump-before=pg_sleep"}, spec.Args)
	must(t, stack.Add(spec).Start(t.Context()))

	return counter{url: stack.DatabaseURL(), dir: spec.Dir, prepared: prepared}
}

// instructions repeats the recording in a new session, and returns the
// instructions for one message.
func (c counter) instructions(t *testing.T, messages recording) float64 {
	t.Helper()

	config, err := pgconn.ParseConfig(c.url)
	must(t, err)
	maps.Copy(config.RuntimeParams, messages[0][0].settings)
	conn, err := pgconn.ConnectConfig(t.Context(), config)
	must(t, err)
	defer conn.Close(context.Background())

	c.prepare(t, conn, messages)
	for _, part := range []recording{messages[:warmUp], messages[warmUp:]} {
		for _, tx := range slices.Concat(part...) {
			for _, sent := range tx.roundTrips {
				roundTrip(t, conn, sent)
			}
		}
		must(t, conn.Exec(t.Context(), "SELECT pg_sleep(0)").Close())
	}

	profile, err := os.ReadFile(filepath.Join(c.dir, fmt.Sprintf("callgrind.out.%d.2", conn.PID())))
	must(t, err)
	total := regexp.MustCompile(`(?m)^totals: (\d+)`).FindSubmatch(profile)
	if total == nil {
		t.Fatal("Valgrind's file has no total")
	}
	n, err := strconv.ParseFloat(string(total[1]), 64)
	must(t, err)

	return n / counted
}

// prepare prepares the statements that the recording names.
func (c counter) prepare(t *testing.T, conn *pgconn.PgConn, messages recording) {
	t.Helper()

	var all []byte
	for _, tx := range slices.Concat(messages...) {
		all = append(all, slices.Concat(tx.roundTrips...)...)
	}

	sync, err := (&pgproto3.Sync{}).Encode(nil)
	must(t, err)
	for name, parse := range c.prepared {
		if bytes.Contains(all, []byte(name+"\x00")) {
			roundTrip(t, conn, slices.Concat(parse, sync))
		}
	}
}

func roundTrip(t *testing.T, conn *pgconn.PgConn, sent []byte) {
	t.Helper()

	_, err := conn.Conn().Write(sent)
	must(t, err)

	for {
		message, err := conn.ReceiveMessage(t.Context())
		must(t, err)

		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			t.Fatalf("repeating %q: %s", sent, m.Message)
		case *pgproto3.ReadyForQuery:
			return
		}
	}
}
