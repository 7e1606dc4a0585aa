package leases

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
)

// Claims finds and leases due rows: pending rows whose lease or pause has
// ended. It is safe for concurrent use.
type Claims struct {
	db    *postgres.DB
	clock *upkeep.Clock

	dueSince atomic.Pointer[time.Time] // where the next search of hasDue begins
}

// NewClaims returns the Claims of a database. clock must watch the same
// database, whose Timing says how long a lease lasts.
func NewClaims(db *postgres.DB, clock *upkeep.Clock) *Claims { return &Claims{db: db, clock: clock} }

var (
	leaseDue = statements.Get("leaseDue")
	claimDue = statements.Get("claimDue")
)

// ClaimDue leases up to limit due rows that belong to the brokers, have a half
// message and are not ordered. It skips rows that are leased or locked. The rows
// that have been due longest come first.
func (s *Claims) ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimDue, stmt.Args{
		"brokers": brokers, "floor": s.db.Floors().Rows.Leases.Half, "limit": limit, "bytes": txn.ClaimBytes,
	})
}

var claimOne = statements.Get("claimOne")

// ClaimOne leases the row of the half message, unless somebody works on it, or
// an earlier row of its key is pending.
func (s *Claims) ClaimOne(ctx context.Context, id, uniqKey string) (txn.Claim, bool, error) {
	claims, err := s.claim(ctx, claimOne, stmt.Args{"id": id, "uniq_key": uniqKey, "lease": s.db.Timing().Lease()})
	if err != nil || len(claims) == 0 {
		return txn.Claim{}, false, err
	}
	return claims[0], true, nil
}

var claimOutbox = statements.Get("claimOutbox")

// ClaimOutbox leases up to limit rows of one broker and topic that have no half
// message and are not ordered. The rows that have been due longest come first.
func (s *Claims) ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimOutbox, stmt.Args{
		"broker": broker,
		"topic":  topic,
		"floor":  s.db.Floors().Rows.OfOutbox(broker, topic),
		"limit":  limit,
		"bytes":  txn.ClaimBytes,
	})
}

var claimKeys = statements.Get("claimKeys")

// ClaimKeys leases the head of each key, and up to limit-1 rows after it, if
// they are due and belong to the brokers. It returns them key by key, in
// order.
func (s *Claims) ClaimKeys(
	ctx context.Context, topic string, shardKeys, brokers []string, limit int,
) ([]txn.Claim, error) {
	known := &s.db.Floors().Rows
	floors := make([]int64, len(shardKeys))
	for i, key := range shardKeys {
		floors[i] = known.OfKey(topic, key)
	}

	return s.claim(ctx, claimKeys, stmt.Args{
		"floors": floors, "revision": known.Revision,
		"topic": topic, "shard_keys": shardKeys, "brokers": brokers, "limit": limit, "bytes": txn.ClaimBytes,
	})
}

// claim runs one of the statements of claims.sql, and leases the rows that it locks.
func (s *Claims) claim(ctx context.Context, query string, args stmt.Args) ([]txn.Claim, error) {
	var start, now time.Time
	var claims []txn.Claim
	limit, hasLimit := args["limit"].(int)
	err := s.db.Shrinking(query, limit, func(size int) (err error) {
		if hasLimit {
			args["limit"] = size
		}
		claims, start, err = s.runClaim(ctx, query, args, &now)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("claiming pending deliveries: %w", err)
	}
	if len(claims) == 0 {
		return nil, nil
	}

	s.clock.Observe(now, start)
	// Setting the database's clock ahead ends leases while their holders still
	// work. So no row counts as free until a full lease after the clock was
	// last set.
	free := s.clock.SteadySince().Add(s.db.Timing().Lease())
	for i := range claims {
		c := &claims[i]
		c.Lease.WriteBefore = start.Add(s.db.Timing().WriteTimeout)
		if c.FreeSince.Before(free) {
			c.FreeSince = free
		}
	}

	return claims, nil
}

// runClaim leases the rows that the query locks. start is a time before their leases
// began. It comes after the wait for a connection, so that a busy pool does not
// use up the time to write.
func (s *Claims) runClaim(
	ctx context.Context, query string, args stmt.Args, now *time.Time,
) (claims []txn.Claim, start time.Time, err error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	scan := func(row pgx.CollectableRow) (txn.Claim, error) { return scanClaim(row, now) }
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(query, args)
	batch.Queue(leaseDue, stmt.Args{"lease": s.db.Timing().Lease()}).Query(func(found pgx.Rows) (err error) {
		claims, err = pgx.CollectRows(found, scan)
		return err
	})

	err = s.db.Write(ctx, func(conn sessions.Conn) error {
		start = time.Now()
		return conn.SendBatch(ctx, batch).Close()
	})

	return claims, start, err
}

// scanClaim reads a claim, and the database's present time.
func scanClaim(row pgx.CollectableRow, now *time.Time) (txn.Claim, error) {
	c := txn.Claim{}
	var dueAt time.Time
	m := &c.Message
	var properties []byte
	err := row.Scan(&m.TxID, &m.Parent, &m.Kind, &m.ShardKey, &m.Topic, &m.Tag, &m.Keys, &properties, &m.Traceparent,
		&m.Queue.Broker, &m.Queue.ID, &m.UniqKey, &c.Half.CommitLogOffset, &c.Half.QueueOffset, &m.Body, &c.CreatedAt,
		&c.CommittedAt, &c.Lease.Epoch, &c.Attempts, &dueAt, &c.Outbox, &c.Ordered, &c.Seq, &m.OnlyOwnKeys, now)
	if err != nil {
		return c, err
	}

	if properties != nil {
		if err := json.Unmarshal(properties, &m.Properties); err != nil {
			return c, fmt.Errorf("decoding the properties of transaction %s: %w", m.TxID, err)
		}
	}

	c.First = c.Half.CommitLogOffset
	c.Half.UniqKey = m.UniqKey
	c.Half.Broker = m.Queue.Broker
	c.Half.Topic = m.Topic
	// Send END_TRANSACTION as if it answered a check-back. Otherwise the broker
	// refuses it (code 604) once the message's immunity has passed.
	c.Half.FromCheck = true

	c.Lease.ID = m.TxID
	c.FreeSince = time.Now().Add(dueAt.Sub(*now))

	return c, nil
}
