// Command misbehaving is txsvc with handlers and a selector that panic, for tests.
package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc"
)

func main() {
	txsvc.Main(txsvc.WithHandler("panics", handler{}),
		txsvc.WithSelector("panics", func(txsvc.Options) (txsvc.Selector, error) { return selector{}, nil }))
}

// handler inserts the payload into the table notes. Its local_arg says where it
// has to panic, if at all.
type handler struct{}

func (handler) Plan(in txsvc.Input) (txsvc.Plan, error) {
	if string(in.LocalArg) == `"plan"` {
		panic("in Plan")
	}

	return txsvc.Plan{Run: func(ctx context.Context, tx pgx.Tx) (any, error) {
		_, err := tx.Exec(ctx, `INSERT INTO notes VALUES ($1, $2)`, in.ID, string(in.Payload))
		switch string(in.LocalArg) {
		case `"run"`:
			panic([]error{err}[len(in.LocalArg)])
		case `"result"`:
			return result{}, err
		case `"fails"`:
			return nil, errors.Join(err, errors.New("failed on purpose"))
		}
		return nil, err
	}}, nil
}

// result panics while it is encoded.
type result struct{}

func (result) MarshalJSON() ([]byte, error) { panic("in the result") }

// selector chooses the first queue, unless the shard key makes it panic.
type selector struct{}

// ByShardKey returns true, because Select uses nothing else.
func (selector) ByShardKey() bool { return true }

func (selector) Select(queues []txsvc.Queue, in txsvc.SelectorInput) (txsvc.Choice, error) {
	if in.ShardKey == "panics" {
		panic("in Select")
	}
	return txsvc.Choice{Queue: queues[0]}, nil
}
