package task

import (
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/txn"
)

// Input is the input of a local transaction.
type Input struct {
	ID          string // see txn.FullID
	Tenant      string // empty: none
	ShardKey    string
	Payload     json.RawMessage
	LocalArg    json.RawMessage // nil when not given
	SelectorArg json.RawMessage // nil when not given
	Parsed      any             // see txn.Request
}

// Program is the local transaction of a kind: a Planner or an SQL.
type Program any

// Planner is a local transaction in Go. Plan returns the work to do, without
// using the database; it must be safe for concurrent use. An error that is a
// *txn.Rejection is stored as the answer, a *txn.Error is returned to the
// client, and others are internal errors. After any error, nothing is changed.
type Planner interface {
	Plan(in Input) (Plan, error)
}

// Plan is the work of one database transaction: either Statements, which share
// one round trip, or Run.
type Plan struct {
	Statements []Statement
	Result     json.RawMessage // nil: null
	Further    []txn.FurtherMessage

	// Run is for a transaction that reads before it writes. It must do its work
	// through tx, must not commit or roll back, and may run again after a
	// serialization failure or a deadlock. Errors are as for Planner;
	// PostgreSQL's errors should be returned unchanged or wrapped. The result
	// is encoded as JSON.
	Run func(ctx context.Context, tx pgx.Tx) (result any, err error)

	// Isolation is the isolation level; empty: the database's default. At
	// pgx.RepeatableRead and pgx.Serializable, the transaction runs again after
	// a serialization failure.
	Isolation pgx.TxIsoLevel
}

// Statement is one SQL statement with its positional arguments.
type Statement struct {
	SQL        string
	Args       []any
	CheckQuery string // see Template
}

// SQL is a local transaction from the configuration. Its statements run in one
// round trip.
type SQL struct {
	Statements  []Template
	Isolation   string        // the level, as in SQL; empty: the database's default
	Mode        Mode          // what the statements themselves set
	OnlyQueries bool          // each statement only reads or changes rows; see sqltext.Statement.IsQuery
	Last        *Last         // the last statement; nil if it returns no rows or is a check
	Apart       *Apart        // nil: the statements always run in a pipeline
	LockTimeout time.Duration // longest wait for each lock, in whole milliseconds; 0: the database's setting
	Rules       sqlstate.Rules
}

// Mode has the properties of the transaction that a program sets with SET LOCAL.
// PostgreSQL accepts a change only before the transaction's first query.
type Mode struct {
	IsSet bool           // a statement sets such a property
	Level pgx.TxIsoLevel // empty: no statement sets the isolation level
}

// Template is one statement with named arguments: id, tenant, shard_key,
// payload, local_arg or selector_arg.
type Template struct {
	Text       string // with $1, $2, … in the order of Args, cast to text or jsonb
	Args       []string
	CheckQuery string // for a check (see NewChecked), the query before it was wrapped into Text; otherwise empty
}
