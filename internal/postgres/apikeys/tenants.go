package apikeys

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// insertTenants may add a second row for a name. The table has no unique index,
	// so that nobody waits for a tenant's first transaction.
	insertTenants = `INSERT INTO txsvc.tenants (name) SELECT given FROM unnest($1::text[]) AS given
		WHERE NOT EXISTS (SELECT FROM txsvc.tenants WHERE name = given) ON CONFLICT DO NOTHING`

	// anyTenant also counts how many of the given tenants the table has.
	anyTenant = `SELECT EXISTS (SELECT FROM txsvc.tenants),
			(SELECT count(DISTINCT name) FROM txsvc.tenants WHERE name = ANY ($1))`
)

// Tenants remembers whether there ever was a tenant, because transactions keep
// their tenant after its last key has expired. It is safe for concurrent use,
// except for Update, which only one goroutine may call.
type Tenants struct {
	db       *postgres.DB
	log      *slog.Logger
	current  func() []string // the tenants of all present keys and tokens
	ever     atomic.Pointer[bool]
	pending  map[string]bool
	recorded map[string]bool
	failing  bool
}

// NewTenants returns the tenants of the database. current returns the tenants of
// the present keys and tokens; nil: there are none.
func NewTenants(db *postgres.DB, current func() []string, log *slog.Logger) *Tenants {
	if current == nil {
		current = func() []string { return nil }
	}
	return &Tenants{db: db, log: log, current: current, pending: make(map[string]bool), recorded: make(map[string]bool)}
}

// Ever reports whether there ever was a tenant. known is false until the
// database was read for the first time.
func (t *Tenants) Ever() (ever, known bool) {
	if e := t.ever.Load(); e != nil {
		return *e, true
	}
	return false, false
}

// Run calls Update every few seconds until ctx is done, and once more if
// tenants are still unrecorded.
func (t *Tenants) Run(ctx context.Context) {
	pause.Later(ctx, reloadInterval, t.Update)

	t.collect()
	if len(t.pending) > 0 {
		t.Update(context.WithoutCancel(ctx))
	}
}

// collect gathers the tenants that are not recorded yet.
func (t *Tenants) collect() {
	for _, name := range t.current() {
		if !t.recorded[name] {
			t.pending[name] = true
		}
	}
}

// Update records new tenants, and checks whether other replicas have recorded
// any. The next call repeats whatever failed.
func (t *Tenants) Update(ctx context.Context) {
	t.collect()

	err := t.update(ctx)
	if err != nil && ctx.Err() == nil && !t.failing {
		t.log.WarnContext(ctx, "failed to record tenants in the database; retrying", "error", err)
	}
	t.failing = err != nil
}

func (t *Tenants) update(ctx context.Context) error {
	ctx, cancel := t.db.Bounded(ctx)
	defer cancel()

	if len(t.pending) > 0 {
		if _, err := t.db.Pool().Exec(ctx, insertTenants, slices.Sorted(maps.Keys(t.pending))); err != nil {
			return fmt.Errorf("recording tenants: %w", err)
		}
		maps.Copy(t.recorded, t.pending)
		clear(t.pending)
	}

	var ever bool
	var kept int
	recorded := slices.Collect(maps.Keys(t.recorded))
	if err := t.db.Pool().QueryRow(ctx, anyTenant, recorded).Scan(&ever, &kept); err != nil {
		return fmt.Errorf("reading the tenants: %w", err)
	}

	if kept < len(t.recorded) { // the database has lost rows, as after a reset
		clear(t.recorded)
		t.collect()
		return t.update(ctx)
	}

	t.ever.Store(&ever)
	return nil
}
