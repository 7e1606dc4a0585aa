package rows

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// Insert is the row of a committed attempt, as a part of a statement, with its
// arguments. A local transaction writes the row once and last, because it
// contains the result.
type Insert struct {
	*Text
	Args []any
}

// Text is the SQL text of an Insert. There is one Text per shape.
type Text struct {
	columns, values           string // without the result
	withoutResult, withResult string // the statements of Insert.Statement
	params                    int    // the number of parameters, with the kind's own and without the result
}

// WithResult returns the INSERT, without RETURNING, whose result is an SQL expression.
//
// PostgreSQL evaluates VALUES in the order of the table's columns. So the result is
// known before the row gets its times and its sequence number. INSERT with SELECT
// would prepare each value twice.
func (t *Text) WithResult(result string) string {
	return `INSERT INTO txsvc.transactions (` + t.columns + `, result) VALUES (` + t.values + `, ` + result + `)`
}

// shape has everything that changes the text of an Insert. There are only a few
// shapes, so each statement is prepared once.
type shape struct {
	kind, path, topic, tag string // the literals; all empty if they are parameters
	first                  int    // number of the first parameter
	tracked                bool   // the process tracks the message; otherwise the row has a lease
	outbox, ordered        bool
	extras                 bool // the request has keys, properties, a trace or its own tag, which most have not
	tenant                 bool // there is a tenant
}

func (s shape) standsAlone() bool { return s.first == 1 }

func (s shape) hasTagParameter() bool { return s.standsAlone() || s.extras }

var textsByShape sync.Map // caches the *Text of each shape

// InsertOf returns the Insert of an attempt. Its arguments follow own, the
// arguments of the kind's statement that it becomes a part of. A row that is not
// tracked gets the lease. Each parameter slows every transaction down, so the Insert
// leaves out unused columns.
//
// Within a kind's own statement, the values that all its rows share are literals. Without
// own arguments they are parameters, so that a session prepares the row's own statement once
// for all kinds.
func InsertOf(a *txn.Attempt, own []any, tracked bool, lease time.Duration) (Insert, error) {
	s := shape{
		first:   len(own) + 1,
		tracked: tracked,
		outbox:  a.Via == txn.ViaOutbox,
		ordered: a.Kind.Ordered,
		tenant:  a.Request.Tenant != "",
	}
	r := &a.Request
	s.extras = len(r.Keys) > 0 || len(r.Properties) > 0 || r.Traceparent != "" || r.Tag != a.Kind.Tag

	if !s.standsAlone() {
		s.kind = a.Kind.Name
		s.path = a.Kind.Path
		s.topic = a.Kind.Topic
	}
	if !s.hasTagParameter() {
		s.tag = r.Tag
	}
	text := textOf(s)

	// pgx converts the types int and time.Time first, which costs an allocation.
	queue := a.Route.Queue
	createdAt := pgtype.Timestamptz{Time: Stamp(a.CreatedAt), Valid: true}
	args := append(make([]any, 0, text.params+1), own...) // see Statement for the last one
	args = append(args, r.ID, r.ShardKey, queue.Broker, int64(queue.ID),
		SelectorText(a.Route), a.Route.Reason, a.Half.UniqKey, bodyOf(a), createdAt, []byte(a.Fingerprint))
	if !s.outbox {
		args = append(args, a.Half.CommitLogOffset, a.Half.QueueOffset)
	}
	if s.standsAlone() {
		args = append(args, a.Kind.Name, a.Kind.Path, a.Kind.Topic)
	}
	if s.hasTagParameter() {
		args = append(args, r.Tag)
	}

	if !tracked {
		args = append(args, lease)
	}
	if s.extras {
		properties, err := propertiesOf(a)
		if err != nil {
			return Insert{}, err
		}
		args = append(args, r.Keys, properties, orNull(r.Traceparent))
	}
	if s.tenant {
		args = append(args, r.Tenant)
	}

	return Insert{Text: text, Args: args}, nil
}

func textOf(s shape) *Text {
	text, ok := textsByShape.Load(s)
	if !ok {
		text, _ = textsByShape.LoadOrStore(s, s.text())
	}
	return text.(*Text) //nolint:forcetypeassert // the map holds nothing else
}

// text lists columns and values in the order of InsertOf's arguments.
func (s shape) text() *Text {
	var columns, values []string
	n := s.first
	add := func(column, value string) {
		columns = append(columns, column)
		values = append(values, value)
	}
	next := func(cast string) string {
		n++
		return "$" + strconv.Itoa(n-1) + "::" + cast
	}
	param := func(column, cast string) { add(column, next(cast)) }

	for _, c := range [][2]string{
		{"id", "text"},
		{"shard_key", "text"},
		{"broker", "text"},
		{"queue_id", "int"},
		{"selector", "text"},
		{"reason", "text"},
		{"uniq_key", "text"},
		{"body", "bytea"},
		{"created_at", "timestamptz"},
		{"fingerprint", "bytea"},
	} {
		param(c[0], c[1])
	}

	for _, column := range []string{"commit_log_offset", "queue_offset"} {
		if s.outbox {
			add(column, strconv.Itoa(txn.NoHalf))
		} else {
			param(column, "bigint")
		}
	}

	if s.standsAlone() {
		param("kind", "text")
		param("path", "text")
		param("topic", "text")
	} else {
		add("kind", Literal(s.kind))
		add("path", Literal(s.path))
		add("topic", Literal(s.topic))
	}
	if s.hasTagParameter() {
		param("tag", "text")
	} else {
		add("tag", Literal(s.tag))
	}

	// During a restore, the table lacks its key, and would take an id twice. Naming
	// the key makes the statement fail then, and costs nothing once it is planned.
	add("state", "CASE WHEN 'txsvc.transactions_pkey'::regclass IS NOT NULL THEN 'committed' END")

	add("decided_at", "clock_timestamp()")
	if s.tracked {
		add("delivery", "'tracked'")
	} else {
		add("delivery", "'pending'")
		add("lease_until", "clock_timestamp() + "+next("interval"))
	}

	if s.extras {
		param("keys", "text[]")
		param("properties", "jsonb")
		param("traceparent", "text")
	}
	if s.tenant {
		param("tenant", "text")
	}
	if s.outbox {
		add("outbox", "true")
	}
	if s.ordered {
		add("ordered", "true")
		add("seq", "nextval('txsvc.seq')") // its sequence number
	}

	t := &Text{columns: strings.Join(columns, ", "), values: strings.Join(values, ", "), params: n - 1}
	t.withoutResult = `INSERT INTO txsvc.transactions (` + t.columns + `) VALUES (` + t.values + `) RETURNING decided_at`
	t.withResult = t.WithResult(next("json")) + ` RETURNING decided_at`

	return t
}

// Literal quotes s as an SQL string constant, for either value of
// standard_conforming_strings.
func Literal(s string) string {
	if strings.Contains(s, `\`) {
		return "E'" + strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), "'", "''") + "'"
	}
	return "'" + strings.ReplaceAll(s, "'", "''") + "'"
}

// Statement returns the Insert as a complete statement, with its arguments. The
// result, if there is one, is the last argument. The statement returns the time
// of the decision.
func (i Insert) Statement(result []byte) (sql string, args []any) {
	if result == nil {
		return i.withoutResult, i.Args
	}
	return i.withResult, append(i.Args, string(result))
}

var replace = statements.Get("replace")

// Replace returns the statement that puts the row of an attempt, with its
// result, in place of an abandoned row. It changes nothing if the existing row
// is decided, or fences the attempt's own half message. Otherwise it returns
// the time of the decision.
func Replace(a *txn.Attempt, t *txn.Transaction, lease time.Duration) (sql string, args stmt.Args, err error) {
	args, err = decidedArgs(a, t, lease)
	return replace, args, err
}

// ScanDecided reads the time of the decision.
func ScanDecided(row pgx.Row) (at time.Time, err error) {
	err = row.Scan(&at)
	return at.UTC(), err
}
