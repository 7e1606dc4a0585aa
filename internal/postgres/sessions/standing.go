package sessions

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/txn"
)

// standingTTL is how long the result of queryStanding is used. The statements that
// could do harm within that time fail without their table's primary key.
const standingTTL = 500 * time.Millisecond

// HiddenTTL is how long a catalog is left alone after the server has refused it,
// because each refusal is an error in the server's log.
const HiddenTTL = 10 * time.Minute

// These tables have primary keys. A subscription may fill those that the service
// only reads, for example to share API keys between regions.
var (
	writtenTables = []string{
		"activity", "audit", "backlog", "brokers", "dead_letter_queues", "dead_letters",
		"held_keys", "history", "known_queues", "losses", "prepared", "producers", "published", "receipts",
		"retention", "retired_brokers", "sending", "topic_queues", "topics", "transactions", "visible",
	}
	keyedTables = slices.Concat(writtenTables, []string{"api_keys", "publishers"})
)

// OldSchema is the reason why a replica is passive until the newest table exists.
// txsvc migrate up refuses to run beside a replica that works.
const OldSchema = "the service's tables are missing or old: run txsvc migrate up"

// queryKeyless returns those of the tables $1 that lack their primary key, and whether
// the schema is old. A restore creates these keys after it has loaded all rows.
const queryKeyless = `SELECT coalesce(string_agg(c.relname, ', ' ORDER BY c.relname) FILTER (
			WHERE (SELECT true FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisprimary) IS NULL), ''),
		(bool_or(c.relname = 'transactions') AND NOT bool_or(c.relname = 'dead_letters')) IS TRUE
	FROM pg_catalog.pg_class c
	WHERE c.relnamespace = to_regnamespace('txsvc') AND c.relname = ANY ($1::name[])`

// queryStanding is queryKeyless, and also returns whether a logical subscription
// writes any of the tables $2.
const queryStanding = `SELECT coalesce(string_agg(c.relname, ', ' ORDER BY c.relname) FILTER (
			WHERE (SELECT true FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisprimary) IS NULL), ''),
		(bool_or(c.relname = 'transactions') AND NOT bool_or(c.relname = 'dead_letters')) IS TRUE,
		bool_or(c.relname = ANY ($2::name[])
			AND EXISTS (SELECT FROM pg_catalog.pg_subscription_rel r WHERE r.srrelid = c.oid)) IS TRUE
	FROM pg_catalog.pg_class c
	WHERE c.relnamespace = to_regnamespace('txsvc') AND c.relname = ANY ($1::name[])`

// queryRestoring looks for a pg_restore, which creates triggers and foreign keys
// after the primary keys.
const queryRestoring = `SELECT EXISTS (SELECT FROM pg_catalog.pg_stat_activity
	WHERE datname = current_database() AND application_name = 'pg_restore')`

// IsDenied reports whether a statement has failed because the role lacks a right.
func IsDenied(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == "42501"
}

// standing knows whether the service may write to the database, or has to stay
// passive because a restore or a subscription fills its tables, or they are old.
type standing struct {
	log      *slog.Logger
	enforced atomic.Bool
	deniedAt sync.Map // by query, when the server has last refused it

	mu         sync.Mutex
	expires    time.Time
	isRenewing bool
	passive    error
}

// StayPassiveOnCopies makes the pool refuse all work while [Pool.WhyPassive]
// has a reason.
func (p *Pool) StayPassiveOnCopies() { p.standing.enforced.Store(true) }

// WhyPassive returns a *txn.Error if the database is a logical subscriber, is being
// restored, or has an old schema.
func (p *Pool) WhyPassive(ctx context.Context) error {
	return p.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return p.standing.read(ctx, conn.Conn()) })
}

func (s *standing) check(ctx context.Context, conn *pgx.Conn) error {
	if !s.enforced.Load() {
		return nil
	}
	return s.read(ctx, conn)
}

func (s *standing) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.expires = time.Time{}
}

// read returns why the service has to stay passive, or nil.
func (s *standing) read(ctx context.Context, conn *pgx.Conn) error {
	isUsable, passive := s.last()
	if isUsable {
		return passive
	}

	var isOld, subscribed, restoring bool
	var keyless string
	allowed, err := s.ask(ctx, conn, queryStanding, []any{keyedTables, writtenTables}, &keyless, &isOld, &subscribed)
	if err == nil && !allowed {
		_, err = s.ask(ctx, conn, queryKeyless, []any{keyedTables}, &keyless, &isOld)
	}
	if err == nil && passive != nil {
		_, err = s.ask(ctx, conn, queryRestoring, nil, &restoring)
	}
	if err != nil {
		return fmt.Errorf("looking for a restore or a subscription: %w", err)
	}

	switch {
	case subscribed:
		passive = txn.DatabaseUnavailable(nil,
			"the database is a logical subscriber, so the service stays passive until the subscription is dropped")
	case keyless != "":
		passive = txn.DatabaseUnavailable(nil,
			"the schema txsvc is incomplete, as during a restore: these tables lack their primary keys: %s", keyless)
	case isOld:
		passive = txn.DatabaseUnavailable(nil, OldSchema)
	case restoring:
		passive = txn.DatabaseUnavailable(nil, "the service waits until pg_restore has ended")
	default:
		passive = nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.passive = passive
	s.expires = time.Now().Add(standingTTL)
	s.isRenewing = false

	return passive
}

// last returns the last result. The first caller after its end has to renew it, and
// the others may go on using it for another standingTTL.
func (s *standing) last() (isUsable bool, passive error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	overdue := time.Since(s.expires)
	if overdue < 0 || s.isRenewing && overdue < standingTTL {
		return true, s.passive
	}

	s.isRenewing = true
	return false, s.passive
}

// ask runs a query of the catalogs. If the role may not read them, it logs a
// warning, and leaves dest unchanged.
func (s *standing) ask(
	ctx context.Context, conn *pgx.Conn, query string, args []any, dest ...any,
) (allowed bool, err error) {
	stored, _ := s.deniedAt.Load(query)
	if at, ok := stored.(time.Time); ok && time.Since(at) < HiddenTTL {
		return false, nil
	}

	err = Own(conn).QueryRow(ctx, query, args...).Scan(dest...)
	if !IsDenied(err) {
		return true, err
	}

	if _, known := s.deniedAt.Swap(query, time.Now()); !known {
		s.log.WarnContext(ctx, "failed to look for a restore or a subscription; the service goes on without this check",
			"error", err)
	}

	return false, nil
}
