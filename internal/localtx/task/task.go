package task

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/txn"
)

// Task is a program with its input. Each run of a local transaction executes it.
type Task struct {
	Level         pgx.TxIsoLevel                                                // empty: the default of the database
	Handle        func(ctx context.Context, tx pgx.Tx) (json.RawMessage, error) // nil: there are only Statements
	Statements    []Statement
	Result        json.RawMessage // result of a Planner without Run
	Last          *Last           // the statement whose first row is the result; nil: there is none
	MaxResultSize int             // largest result in bytes

	Apart *Apart // nil: the statements never have to run one by one

	OnlyQueries   bool // see SQL
	SetsMode      bool // see Mode
	MayChangeRole bool // the program may take another role, so the service's statements have to run apart from it

	Further []txn.FurtherMessage // messages that a Planner adds

	LockTimeout time.Duration // 0: the database's setting
	Rules       sqlstate.Rules
}

// Opening returns the number of statements at the beginning that lose their effect
// after a query; see sqltext.Opening.
func (w *Task) Opening() (length int) {
	for i, s := range w.Statements {
		switch sqltext.OpeningOf(s.SQL) {
		case sqltext.TakesSnapshot:
			return length
		case sqltext.MustOpen:
			length = i + 1
		case sqltext.MayOpen:
			if w.SetsMode {
				length = i + 1
			}
		}
	}

	return length
}

// InputOf returns the input of an attempt.
func InputOf(a *txn.Attempt) Input {
	return Input{
		ID:          a.Request.ID,
		Tenant:      a.Request.Tenant,
		ShardKey:    a.Request.ShardKey,
		Payload:     a.Request.Payload,
		LocalArg:    a.Request.LocalArg,
		SelectorArg: a.Request.SelectorArg,
		Parsed:      a.Request.Parsed,
	}
}

// New combines a program and its input into a task, without using the database.
// A result larger than the limit, in bytes, is refused. The errors are those of
// Planner.
func New(p Program, in Input, resultLimit int) (w Task, err error) {
	switch p := p.(type) {
	case Planner:
		plan, err := planSafely(p, in)
		if err == nil {
			err = checkResult(plan.Result, resultLimit)
		}
		if err != nil {
			return w, err
		}
		if err := checkFurther(plan.Further); err != nil {
			return w, err
		}

		w.Statements = plan.Statements
		w.Result = plan.Result
		w.Further = plan.Further
		w.Level = plan.Isolation

		if plan.Run != nil {
			w.Handle = func(ctx context.Context, tx pgx.Tx) (json.RawMessage, error) {
				result, err := runSafely(ctx, plan.Run, tx)
				if err == nil {
					err = checkResult(result, resultLimit)
				}
				return result, err
			}
		}

	case SQL:
		w.Statements = p.bind(in)
		w.Last = p.Last
		w.MaxResultSize = resultLimit
		w.Level = cmp.Or(p.Mode.Level, pgx.TxIsoLevel(p.Isolation))
		w.OnlyQueries = p.OnlyQueries
		w.SetsMode = p.Mode.IsSet
		w.Apart = p.Apart
		w.LockTimeout = p.LockTimeout
		w.Rules = p.Rules

	default:
		return w, fmt.Errorf("a program of type %T cannot be run", p)
	}

	return w, nil
}

// checkFurther refuses messages that txsvc.publish would refuse.
func checkFurther(all []txn.FurtherMessage) error {
	if len(all) > txn.MaxFurther {
		return fmt.Errorf("the handler adds %d messages, at most %d are allowed", len(all), txn.MaxFurther)
	}

	for i := range all {
		if wrong := all[i].Check(nil); len(wrong) > 0 {
			return fmt.Errorf("message %d that the handler adds: %s %s", i, wrong[0].Pointer, wrong[0].Message)
		}
	}

	return nil
}

func planSafely(p Planner, in Input) (plan Plan, err error) {
	defer recoverPanic(&err)
	return p.Plan(in)
}

func runSafely(
	ctx context.Context, run func(context.Context, pgx.Tx) (any, error), tx pgx.Tx,
) (raw json.RawMessage, err error) {
	defer recoverPanic(&err)

	result, err := run(ctx, tx)
	if err != nil || result == nil {
		return nil, err
	}

	raw, err = json.Marshal(result)
	if err != nil {
		return nil, fmt.Errorf("encoding the handler's result: %w", err)
	}

	return raw, nil
}

// recoverPanic turns a panic of a handler into an error for the log.
func recoverPanic(err *error) {
	if panicked := txn.Recovered(txn.PanicHandler, recover()); panicked != nil {
		*err = panicked
	}
}

var errResultLimit = errors.New("the result is larger than result_limit")

// checkResult refuses a result that is larger than the kind's limit.
func checkResult(result json.RawMessage, limit int) error {
	if len(result) <= limit {
		return nil
	}

	return txn.Refused(&txn.Rejection{
		Message: fmt.Sprintf("the result has %d bytes, at most %d are allowed (result_limit)", len(result), limit),
	}, errResultLimit)
}

func (p SQL) bind(in Input) []Statement {
	statements := make([]Statement, len(p.Statements))
	for i, t := range p.Statements {
		statements[i] = t.bind(in)
	}
	return statements
}

func (t Template) bind(in Input) Statement {
	s := Statement{SQL: t.Text, CheckQuery: t.CheckQuery, Args: make([]any, len(t.Args))}
	for i, name := range t.Args {
		switch name {
		case "id":
			s.Args[i] = in.ID
		case "tenant":
			if in.Tenant != "" { // else NULL
				s.Args[i] = in.Tenant
			}
		case "shard_key":
			s.Args[i] = in.ShardKey
		case "payload":
			s.Args[i] = in.Payload
		case "local_arg":
			s.Args[i] = in.LocalArg
		case "selector_arg":
			s.Args[i] = in.SelectorArg
		}
	}

	return s
}
