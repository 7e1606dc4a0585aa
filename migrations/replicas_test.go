package migrations_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
)

// writeWatermark imitates the heartbeat of an idle replica.
const writeWatermark = `UPDATE txsvc.producers SET seen_at = clock_timestamp()`

func TestUpRefusesReplica(t *testing.T) {
	t.Parallel()

	for schema, poll := range map[int64]string{
		20:                 `SELECT FROM txsvc.transactions FOR UPDATE SKIP LOCKED`,
		61:                 writeWatermark,
		lastReleasedSchema: `SELECT FROM txsvc.retired_brokers`,
	} {
		t.Run(fmt.Sprint(schema), func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.grant()
			s.upLikeRelease("owner", schema)
			wantRefusalUntilStop(t, s, s.as("service"), poll)
		})
	}
}

// wantRefusalUntilStop imitates an idle replica that polls with a statement. Its
// session stays open after the last poll, like that of a dead machine.
func wantRefusalUntilStop(t *testing.T, s site, url, poll string) {
	t.Helper()
	before := applied(t, s.url, migrations.Core)

	conn := connect(t, url+"&application_name=txsvc%20-%20127.0.0.1:50000") // as PgBouncer can name it
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var replica errgroup.Group
	run := func() error {
		_, err := conn.Exec(t.Context(), poll)
		return err
	}
	if err := run(); err != nil {
		t.Fatal(err)
	}
	replica.Go(func() (err error) {
		for err == nil && pause.For(ctx, 250*time.Millisecond) {
			err = run()
		}
		return err
	})

	err := migrations.Up(t.Context(), s.as("owner"), migrations.Core)
	if _, ok := errors.AsType[*migrations.ReplicaError](err); !ok {
		t.Fatalf("got %v, want a refusal", err)
	}
	for _, want := range []string{"of the role service" + s.suffix, "stop all replicas"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q in it", err, want)
		}
	}
	if got := applied(t, s.url, migrations.Core); got != before {
		t.Errorf("after the refusal: got %s, want %s", got, before)
	}

	stop()
	if err := replica.Wait(); err != nil {
		t.Errorf("the refusal has disturbed the replica: %v", err)
	}
	up(t, s.as("owner"), migrations.Core)
}

func TestUpNamesHiddenCatalogs(t *testing.T) {
	t.Parallel()
	s := newShop(t, lastReleasedSchema)
	execSQL(t, s.url, `REVOKE SELECT ON pg_locks, pg_stat_activity FROM PUBLIC`)

	err := migrations.Up(t.Context(), s.as("owner"), migrations.Core)
	if err == nil || !strings.Contains(err.Error(), "GRANT SELECT ON pg_locks, pg_stat_activity") {
		t.Errorf("got %v, want the way out", err)
	}
}
