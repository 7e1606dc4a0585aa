package prepared

import (
	"github.com/txsvc/txsvc/internal/postgres/history"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// prepare writes the row of an attempt, and its entry in txsvc.prepared. It can replace an abandoned row that does not fence this
// half message, but no other row. $22 is the time until the expiry, $23 the time until the row is first due, and $24 stands for
// the shard key that the transaction holds (hold_key). A unique index lets only one transaction hold a key.
const prepare = `WITH made AS (
		INSERT INTO txsvc.transactions AS t (` + rows.PreparedColumns + `, expires_at) VALUES (` + rows.PreparedValues + `, clock_timestamp() + $22::interval)
		ON CONFLICT (id) DO UPDATE SET (` + rows.PreparedColumns + `, expires_at, decided_at, abandoned) = (` + rows.PreparedValues + `, clock_timestamp() + $22::interval, NULL, false)
			WHERE t.abandoned AND NOT ($13 = ANY (coalesce(t.fenced, '{}')))
		RETURNING id, kind, expires_at)
	INSERT INTO txsvc.prepared (id, kind, expires_at, due_at, holds)
		SELECT id, kind, expires_at, least(clock_timestamp() + $23::interval, expires_at), $24::bigint FROM made RETURNING expires_at`

// isHeld returns whether a prepared transaction holds the key.
const isHeld = `SELECT EXISTS (SELECT FROM txsvc.prepared WHERE holds = $1)`

const find = `SELECT t.id, coalesce(t.tenant, ''), t.kind, t.topic, t.shard_key, t.ordered, p.prepared_at
	FROM txsvc.prepared p JOIN txsvc.transactions t ON t.id = p.id WHERE p.id = ANY ($1) AND t.state = 'prepared'`

// decide locks the rows in the order of their ids, so that two of these statements cannot deadlock, and decides the ones
// that are still prepared. A committed row gets a lease, and an ordered one its place in line.
var decide = `WITH asked AS MATERIALIZED (
		SELECT * FROM unnest($1::text[], $2::boolean[], $3::text[], $4::bytea[], $5::text[]) AS a (id, commits, result, body, by)),
	held AS MATERIALIZED (
		SELECT t.id FROM txsvc.transactions t WHERE t.id = ANY ($1) AND t.state = 'prepared' ORDER BY t.id FOR UPDATE),
	decided AS (
		UPDATE txsvc.transactions t SET state = CASE WHEN a.commits THEN 'committed' ELSE 'rolled_back' END,
			delivery = CASE WHEN a.commits THEN 'pending' ELSE 'none' END,
			decided_at = clock_timestamp(), expires_at = NULL, result = a.result::json,
			body = CASE WHEN a.commits THEN coalesce(a.body, t.body) END,
			lease_until = CASE WHEN a.commits THEN clock_timestamp() + CASE WHEN t.outbox THEN interval '0' ELSE $6::interval END END,
			line = CASE WHEN a.commits AND t.ordered THEN nextval('txsvc.line') END
		FROM asked a JOIN held h ON h.id = a.id
		WHERE t.id = h.id AND t.state = 'prepared' AND (a.by <> '` + string(txn.ByExpiry) + `' OR t.expires_at <= clock_timestamp())
		RETURNING t.id, coalesce(t.tenant, '') AS tenant, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.tag, t.broker, t.queue_id, t.selector, t.reason, t.uniq_key,
			t.commit_log_offset, t.queue_offset, t.result::text AS result, t.created_at, t.decided_at, t.ordered, t.outbox, t.lease_epoch, a.by),
	gone AS (DELETE FROM txsvc.prepared p USING decided d WHERE p.id = d.id)` +
	history.Noting("decided", txn.EventDecided, "by", "CASE state WHEN 'committed' THEN 'commit' ELSE 'rollback' END") + `
	SELECT id, tenant, kind, state, delivery, shard_key, topic, tag, broker, queue_id, selector, reason, uniq_key,
		commit_log_offset, queue_offset, result, created_at, decided_at, ordered, outbox, lease_epoch FROM decided`

// claim takes due rows, and makes them due again after $3, so that other processes skip them until then. claimKnown is for one
// kind. claimOthers is for all kinds but the given ones, and only takes rows that expired at least $4 ago. PostgreSQL uses an
// index for a comparison with now(), but not with clock_timestamp().
const (
	claimKnown  = `WITH due AS MATERIALIZED (SELECT id FROM txsvc.prepared WHERE kind = $1 AND due_at <= now()` + claim
	claimOthers = `WITH due AS MATERIALIZED (SELECT id FROM txsvc.prepared WHERE kind <> ALL ($1) AND due_at <= now() AND expires_at <= clock_timestamp() - $4::interval` + claim

	claim = ` ORDER BY due_at LIMIT $2 FOR UPDATE SKIP LOCKED),
	taken AS (
		UPDATE txsvc.prepared p SET due_at = clock_timestamp() + $3::interval, asked_at = clock_timestamp(), asked = p.asked + 1
		FROM due WHERE p.id = due.id RETURNING p.id, p.kind, p.prepared_at, p.asked, p.expires_at <= clock_timestamp() AS expired)
	SELECT t.id, coalesce(t.tenant, ''), t.kind, t.topic, t.shard_key, t.ordered, p.prepared_at, p.asked, p.expired
		FROM taken p JOIN txsvc.transactions t ON t.id = p.id WHERE t.state = 'prepared'`
)

// postpone makes a row due again after $2, or at its expiry if that is earlier. $4 says whether the participant was asked; if
// not, the claim does not count as a question.
var postpone = `WITH postponed AS (UPDATE txsvc.prepared SET due_at = least(clock_timestamp() + $2::interval, greatest(expires_at, clock_timestamp())), answer = $3,
		asked = CASE WHEN $4 THEN asked ELSE greatest(asked - 1, 0) END
	WHERE id = $1 RETURNING id, asked > 0 AND $4 AS was_asked),
	told AS (SELECT id FROM postponed WHERE was_asked)` + history.Noting("told", txn.EventAsked, "NULL", "$3") + ` SELECT`

// askSoon makes a row due if its participant was last asked more than $2 ago. It does not bring the first question forward,
// because the participant may need the time until then, however early a broker sends a check-back.
const askSoon = `UPDATE txsvc.prepared SET due_at = clock_timestamp()
	WHERE id = $1 AND due_at > clock_timestamp() AND asked_at < clock_timestamp() - $2::interval`

const count = `SELECT kind, count(*), count(*) FILTER (WHERE expires_at < clock_timestamp() + least($1::interval, (expires_at - prepared_at) / 5)), clock_timestamp() - min(prepared_at)
	FROM txsvc.prepared GROUP BY kind`
