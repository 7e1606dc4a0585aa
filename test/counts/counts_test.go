//go:build full || long

package counts

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The oldest and the newest supported PostgreSQL.
const oldest, newest = "14.20", "19.0"

func TestMain(m *testing.M) { servicetest.Run(m) }

// TestCounts measures each way of sending, and compares it with counts.json.
func TestCounts(t *testing.T) {
	got := make(table)
	for _, w := range ways {
		got[w.name] = make(map[string]float64)
	}

	t.Run(oldest, func(t *testing.T) { measure(t, oldest, got) })
	t.Run(newest, func(t *testing.T) { measure(t, newest, got) })
	if t.Failed() {
		return
	}

	fmt.Print(got)
	if *update {
		must(t, got.write())
		return
	}

	want, err := readTable()
	must(t, err)
	for _, change := range got.changesFrom(want) {
		t.Error(change)
	}
}

func measure(t *testing.T, version string, got table) {
	stack := stacktest.Private(t, devstack.Options{DatabaseOnly: true, PostgresVersion: version})
	e := servicetest.NewEnvMigrating(t, stack.DatabaseURL(), stacktest.Shared(t).Nameservers)
	must(t, e.MQ.Admin().CreateTopic(t.Context(), e.Topic+"-ordered", servicetest.Queues))
	e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic))
	e.Exec(tables)

	if version == newest {
		s, c := start(e, e.DatabaseURL)
		for _, w := range ways[1:] {
			count, bytes := allocations(e, s, c, w)
			got[w.name][allocationsUnit] = math.Round(10*count) / 10
			got[w.name][bytesUnit] = math.Round(bytes)
		}
		s.Stop()
	}

	tap := newTap(t, e.DatabaseURL)
	recordings := recordAll(e, tap)

	// The messages are sent again, with their ids, while the service does not sleep.
	e.Exec(`TRUNCATE notes, outbox, txsvc.transactions, txsvc.published, txsvc.prepared;
		UPDATE txsvc.topics SET asleep = false`)
	e.DB.Reset()

	counter := restartCounting(t, stack, tap.prepared)
	for _, w := range ways {
		got[w.name][instructionsUnit(version)] = math.Round(counter.instructions(t, recordings[w.name]) / 1000)
	}

	const all = warmUp + counted
	if n := e.Value(`SELECT count(*) FROM notes`); n != all*(len(ways)-1) { // an external kind writes no note
		t.Errorf("got %d notes from the repeated transactions, want %d for each way", n, all)
	}
	e.Exec(`TRUNCATE txsvc.transactions, txsvc.published, txsvc.prepared`) // no service has written these rows
}

// recordAll returns the recording of each way, by its name.
func recordAll(e *servicetest.Env, tap *tap) map[string]recording {
	s, c := start(e, tap.url)

	recordings := make(map[string]recording)
	for _, w := range ways {
		must(e.T, c.send(e.T.Context(), w, newID())) // the service may check a kind at its first request
		for range warmUp + counted {
			id := newID()
			message := tap.record(e.T, id, func() error { return c.send(e.T.Context(), w, id) })
			recordings[w.name] = append(recordings[w.name], message[:w.transactions()])
		}
	}

	awaitSent(e)
	s.Stop()

	return recordings
}

// start starts the service, and returns it with a client. Both use the given URL
// of the database.
func start(e *servicetest.Env, databaseURL string) (*servicetest.Service, *client) {
	keys := filepath.Join(e.T.TempDir(), "keys.yaml")
	key := servicetest.NewKey(e.T, keys, "counts", "--scope", "submit")
	s := e.Start("TXSVC_DATABASE_URL="+databaseURL, "TXSVC_API_KEYS_FILE="+keys).Ready()
	e.AwaitTopic()

	db, err := pgx.Connect(e.T.Context(), databaseURL)
	must(e.T, err)
	e.T.Cleanup(func() { db.Close(context.Background()) })

	transport := &http.Transport{MaxIdleConnsPerHost: connections, DisableCompression: true}
	e.T.Cleanup(transport.CloseIdleConnections)

	return s, &client{url: s.URL, key: key, topic: e.Topic, http: &http.Client{Transport: transport}, db: db}
}

func awaitSent(e *servicetest.Env) {
	await.True(e.T, servicetest.ReadyTimeout, "the release of all scheduled messages", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.transactions WHERE delivery = 'scheduled'`) == 0
	})
	e.AwaitAllSent()
}

func newID() string { return "id-" + rand.Text() }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
