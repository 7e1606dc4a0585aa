package leases

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/clock"
	"github.com/txsvc/txsvc/internal/txn"
)

// Claims finds and leases due rows: pending rows whose lease or pause has ended. It is safe for concurrent use.
type Claims struct {
	db    *postgres.DB
	clock *clock.Watch
}

// NewClaims returns the Claims of a database. clock must watch the same database, whose Timing says how long a lease lasts.
func NewClaims(db *postgres.DB, clock *clock.Watch) *Claims { return &Claims{db, clock} }

// ClaimDue leases up to limit due rows that belong to the brokers, have a half message and are in no line. It skips rows that are
// leased or locked. The rows that have been due longest come first.
func (s *Claims) ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimDue, pgx.NamedArgs{"brokers": brokers, "limit": limit})
}

// ClaimOne leases the row of the half message, unless somebody works on it, or an earlier row of its line is pending.
func (s *Claims) ClaimOne(ctx context.Context, id, uniqKey string) (txn.Claim, bool, error) {
	claims, err := s.claim(ctx, claimOne, pgx.NamedArgs{"id": id, "uniq_key": uniqKey})
	if err != nil || len(claims) == 0 {
		return txn.Claim{}, false, err
	}
	return claims[0], true, nil
}

// ClaimOutbox leases up to limit rows of one broker and topic that have no half message and are in no line. The rows that
// are due for longest come first.
func (s *Claims) ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimOutbox, pgx.NamedArgs{"broker": broker, "topic": topic, "limit": limit, "bytes": claimBytes})
}

// ClaimLines leases the head of each line, and up to limit-1 rows after it, if they are due and belong to the brokers. It
// returns them line by line, in order.
func (s *Claims) ClaimLines(ctx context.Context, topic string, shardKeys, brokers []string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimLines, pgx.NamedArgs{
		"topic": topic, "shard_keys": shardKeys, "brokers": brokers, "limit": limit, "bytes": claimBytes,
	})
}

// planned makes PostgreSQL plan a query each time. Otherwise it would reuse a plan that was made while the table was small,
// and that reads the whole table, until the table's statistics are updated.
const planned = pgx.QueryExecModeCacheDescribe

func (s *Claims) claim(ctx context.Context, query string, args pgx.NamedArgs) ([]txn.Claim, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	args["lease"] = s.db.Timing().Lease()
	start := time.Now()
	var claims []txn.Claim
	var now time.Time
	err := s.db.Write(ctx, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, query, planned, args)
		if err != nil {
			return err
		}
		claims, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (txn.Claim, error) { return scanClaim(row, &now) })
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("claiming pending deliveries: %w", err)
	}
	if len(claims) == 0 {
		return nil, nil
	}
	s.clock.Observe(now, start)
	// Setting the database's clock ahead ends leases while their holders still work. So no row counts as free until a full lease
	// after the clock was last set.
	free := s.clock.SteadySince().Add(s.db.Timing().Lease())
	for i := range claims {
		c := &claims[i]
		c.Lease.WriteBefore = start.Add(s.db.Timing().WriteWithin)
		if c.FreeSince.Before(free) {
			c.FreeSince = free
		}
	}
	return claims, nil
}

// scanClaim reads a claim, and the database's present time.
func scanClaim(row pgx.CollectableRow, now *time.Time) (txn.Claim, error) {
	c := txn.Claim{}
	var freeFor time.Duration
	m := &c.Message
	var properties []byte
	err := row.Scan(&m.TxID, &m.Parent, &m.Kind, &m.ShardKey, &m.Topic, &m.Tag, &m.Keys, &properties, &m.Traceparent,
		&m.Queue.Broker, &m.Queue.ID, &m.UniqKey, &c.Half.CommitLogOffset, &c.Half.QueueOffset, &m.Body, &c.CreatedAt,
		&c.Lease.Epoch, &c.Attempts, &freeFor, &c.Outbox, &c.Ordered, &c.Line, &c.Unsent, now)
	if err != nil {
		return c, err
	}
	c.First = c.Half.CommitLogOffset
	if properties != nil {
		if err := json.Unmarshal(properties, &m.Properties); err != nil {
			return c, fmt.Errorf("decoding the properties of transaction %s: %w", m.TxID, err)
		}
	}
	c.Half.UniqKey, c.Half.Broker = m.UniqKey, m.Queue.Broker
	// Send END_TRANSACTION as if it answered a check-back. Otherwise the broker refuses it (code 604) once the message's immunity
	// has passed.
	c.Half.FromCheck = true
	c.Lease.ID = m.TxID
	c.FreeSince = time.Now().Add(-freeFor)
	return c, nil
}

// DueLines looks at up to limit lines of the topic, ordered by shard key and starting after the given one. It returns the
// lines whose head can be claimed, and the last shard key that it looked at, or "" after the last line.
func (s *Claims) DueLines(ctx context.Context, topic, after string, brokers []string, limit int) (due []string, last string, err error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	rows, err := s.db.Pool().Query(ctx, dueLines, planned,
		pgx.NamedArgs{"topic": topic, "after": after, "limit": limit, "brokers": brokers})
	if err != nil {
		return nil, "", fmt.Errorf("looking for lines: %w", err)
	}
	seen, isDue := 0, false
	_, err = pgx.ForEachRow(rows, []any{&last, &isDue}, func() error {
		if seen++; isDue {
			due = append(due, last)
		}
		return nil
	})
	if err != nil {
		return nil, "", fmt.Errorf("looking for lines: %w", err)
	}
	if seen < limit {
		last = ""
	}
	return due, last, nil
}

// Groups returns the groups that have pending rows: a topic for rows in lines, and a broker and topic for other rows without a
// half message.
func (s *Claims) Groups(ctx context.Context) ([]txn.Group, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	rows, err := s.db.Pool().Query(ctx, groups, planned)
	if err != nil {
		return nil, fmt.Errorf("looking for pending groups: %w", err)
	}
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[txn.Group])
	if err != nil {
		return nil, fmt.Errorf("looking for pending groups: %w", err)
	}
	return found, nil
}
