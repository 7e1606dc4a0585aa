package txsvc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/payload"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Handler is a local transaction in Go.
//
// Plan returns the work for a request. It does not use the database, and must
// be safe for concurrent use. An error ends the transaction before anything is
// changed: a [Rejection] is answered 422, and stored unless it has NotNow set;
// [Invalid] is answered 400; any other error is answered 500 and logged.
type Handler interface {
	Plan(in Input) (Plan, error)
}

// Input is the part of a request that a local transaction sees.
type Input struct {
	// The transaction's unique id, and the message's TX_ID; "tenant/id" if
	// there is a tenant.
	ID          string
	Tenant      string          // the client's tenant; empty: none
	ShardKey    string          // routes the message
	Payload     json.RawMessage // as it was sent; the body of the message
	LocalArg    json.RawMessage // for the local transaction only; nil when not given
	SelectorArg json.RawMessage // nil when not given
	Parsed      any             // the result of Schema.Parse; nil if the schema has no Parse
}

// Plan is what a handler does in its transaction: either Statements, or Run.
// The service adds its own row to the same transaction, and commits or rolls
// back.
type Plan struct {
	// Statements run in this order and in one round trip, so a statement cannot
	// use rows that another one returns. When one fails, the later ones do not
	// run, and the transaction is rolled back.
	Statements []Statement
	// Result is encoded as JSON and becomes the result in the answer. The
	// kind's result_limit bounds its size.
	Result any
	// Messages are further messages, which become visible if the transaction
	// commits. The configuration must have their topics.
	Messages []Message

	// Run does the work itself, for handlers that read before they write. It
	// must send every statement through tx, and must not commit or roll back.
	// It returns the result, so Result stays empty.
	//
	// Run returns the same errors as Plan. Return errors of PostgreSQL as they
	// are, or wrapped, because the service chooses the answer by their
	// SQLSTATE. After a serialization failure or a deadlock the service rolls
	// the transaction back and calls Run again. Each statement is cancelled
	// after the kind's timeout, and ctx ends 2 seconds later.
	Run func(ctx context.Context, tx pgx.Tx) (result any, err error)

	// Isolation is the isolation level; empty means the database's default.
	Isolation pgx.TxIsoLevel
}

// Statement is one SQL statement with its positional arguments ($1, $2, …).
type Statement struct {
	SQL  string
	Args []any
}

// Rejection is the error of a handler that refuses a request for a business
// reason. The transaction is rolled back, and the client gets a 422 with the
// code rejected.
type Rejection struct {
	Message string // for the client
	// NotNow means that the same request may succeed later. The answer has
	// "final": false, nothing is stored, and the client may repeat the id.
	// Without NotNow the rejection is stored, and every request with this id
	// gets it again.
	NotNow bool
	// Reason is an optional name by which programs tell rejections apart, such as
	// "out_of_stock". Answers and replays have it in rejection.reason. It has at
	// most 64 ASCII letters, digits and . _ -; any other reason is answered 500.
	Reason string
}

// Error returns the message.
func (r *Rejection) Error() string { return r.Message }

// SchemaHandler is a [Handler] that declares which payloads it accepts. Any
// other payload is answered 400 before anything is changed, with a list of all
// mistakes. A schema in the configuration of a kind replaces the handler's
// schema for that kind.
type SchemaHandler interface {
	Handler
	Schema() Schema
}

// Schema declares which payloads a handler accepts.
type Schema struct {
	// JSON is a JSON Schema, by default of draft 2020-12. Clients can read it.
	JSON []byte

	// Parse is optional, and saves reading a payload twice: the service calls
	// it before it checks the payload against the schema. If Parse returns a
	// value and true, the service skips that check, and Plan gets the value as
	// Input.Parsed. Parse must return false for each payload that the schema
	// refuses; it may return false for others, too. It must be safe for
	// concurrent use.
	Parse func(payload json.RawMessage) (value any, ok bool)
}

// compileSchema returns the handler's schema, or nil if the handler has none.
func compileSchema(h Handler) (txn.Schema, error) {
	s, ok := h.(SchemaHandler)
	if !ok {
		return nil, nil //nolint:nilnil // the kind has no schema then
	}

	schema := s.Schema()
	compiled, err := payload.CompileText(schema.JSON)
	if err != nil {
		return nil, fmt.Errorf("its JSON Schema: %w", err)
	}

	if schema.Parse == nil {
		return compiled, nil
	}

	return parsingSchema{compiled, schema.Parse}, nil
}

// parsingSchema adds the handler's Parse to its schema. It implements txn.Parser.
type parsingSchema struct {
	*payload.Schema
	parse func(json.RawMessage) (any, bool)
}

// Parse implements txn.Parser. It checks the names itself, because a handler that
// parses with encoding/json ignores their letter case.
func (p parsingSchema) Parse(payload json.RawMessage) (any, bool) {
	defer quota.WaitToParse(payload).Free()

	if len(p.CheckNames(payload)) > 0 {
		return nil, false
	}
	return p.parse(payload)
}

// plannerAdapter turns a Handler into a task.Planner.
type plannerAdapter struct{ handler Handler }

// Plan implements task.Planner.
func (p plannerAdapter) Plan(in task.Input) (task.Plan, error) {
	plan, err := p.handler.Plan(Input(in))
	if err != nil {
		return task.Plan{}, toInternalError(err)
	}

	converted := task.Plan{Isolation: plan.Isolation}
	for _, m := range plan.Messages {
		converted.Further = append(converted.Further, m.toFurtherMessage())
	}

	if run := plan.Run; run != nil {
		if len(plan.Statements) > 0 || plan.Result != nil {
			return converted, errors.New("the plan has both Run and Statements or Result")
		}

		converted.Run = func(ctx context.Context, tx pgx.Tx) (any, error) {
			result, err := run(ctx, tx)
			return result, toInternalError(err)
		}
		return converted, nil
	}

	converted.Statements = make([]task.Statement, len(plan.Statements))
	for i, s := range plan.Statements {
		converted.Statements[i] = task.Statement{SQL: s.SQL, Args: s.Args}
	}

	switch result := plan.Result.(type) {
	case nil:
	case json.RawMessage:
		converted.Result = result
	default:
		converted.Result, err = json.Marshal(result)
		if err != nil {
			return converted, fmt.Errorf("encoding the handler's result: %w", err)
		}
	}

	return converted, nil
}

// toInternalError joins a Rejection of this package with the txn.Rejection that the
// service looks for.
func toInternalError(err error) error {
	r, ok := errors.AsType[*Rejection](err)
	if !ok {
		return err
	}

	// A bad reason is a bug in the handler, so it must not become the id's final
	// answer. The error leaves the reason out, because it may hold payload.
	if mistake := txn.CheckReason(r.Reason); r.Reason != "" && mistake != "" {
		return fmt.Errorf("the handler's Rejection has an invalid Reason: %s", mistake)
	}

	return errors.Join(err, &txn.Rejection{Message: r.Message, Reason: r.Reason, NotNow: r.NotNow})
}
