package txsvc

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

type planFunc func(Input) (Plan, error)

func (f planFunc) Plan(in Input) (Plan, error) { return f(in) }

type withSchema struct {
	planFunc
	schema Schema
}

func (h withSchema) Schema() Schema { return h.schema }

type selectFunc func([]Queue, SelectorInput) (Choice, error)

func (f selectFunc) Select(queues []Queue, in SelectorInput) (Choice, error) { return f(queues, in) }

func (selectFunc) ByShardKey() bool { return true }

func emptyPlan(Input) (Plan, error) { return Plan{}, nil }

func TestOptionsThatAreWrong(t *testing.T) {
	handler := planFunc(emptyPlan)
	newSelector := func(Options) (Selector, error) { return nil, errors.New("not called") }

	for want, options := range map[string][]Option{
		`two handlers have the name "a"`: {
			WithHandler("a", handler), WithHandler("a", handler),
		},
		`the handler "a" is nil`:                       {WithHandler("a", nil)},
		`a handler of type txsvc.planFunc has no name`: {WithHandler("", handler)},
		`the handler "a": its JSON Schema: `: {
			WithHandler("a", withSchema{emptyPlan, Schema{JSON: []byte(`{"type": 1}`)}}),
		},
		`two types of selectors have the name "geo"`: {
			WithSelector("geo", newSelector), WithSelector("geo", newSelector),
		},
		`own selector type "hash": this is the name of a shipped type`: {WithSelector("hash", newSelector)},
		`own selector type "Geo": the name has small letters`:          {WithSelector("Geo", newSelector)},
		`own selector type "geo": there is no factory`:                 {WithSelector("geo", nil)},
	} {
		if _, err := applyOptions(options); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}

	code, err := applyOptions([]Option{WithHandler("a", handler), WithSelector("geo", newSelector)})
	_, own := code.Selectors.Has("geo")
	complete := len(code.Handlers) == 1 && own && len(code.OpenAPI) > 0
	if err != nil || !complete {
		t.Errorf("got %+v, %v, want a handler, a type of selectors and the contract", code, err)
	}
}

// TestPlansReachTheService: the service runs the plan that a handler returns,
// and recognizes the handler's errors.
func TestPlansReachTheService(t *testing.T) {
	in := task.Input{ID: "tx-1", ShardKey: "k", Payload: json.RawMessage(`{}`), Parsed: 7}

	plan, err := plannerAdapter{planFunc(func(in Input) (Plan, error) {
		return Plan{
			Statements: []Statement{{SQL: "SELECT $1", Args: []any{in.ID, in.Parsed}}},
			Result:     map[string]int{"n": 1},
			Isolation:  pgx.Serializable,
		}, nil
	})}.Plan(in)
	hasStatement := len(plan.Statements) == 1 && plan.Statements[0].Args[1] == 7
	hasOptions := string(plan.Result) == `{"n":1}` && plan.Isolation == pgx.Serializable
	if err != nil || !hasOptions || !hasStatement {
		t.Errorf("got %+v, %v", plan, err)
	}

	isRejection := func(err error) bool {
		r, ok := errors.AsType[*txn.Rejection](err)
		return ok && r.Message == "no"
	}

	_, err = plannerAdapter{planFunc(func(Input) (Plan, error) {
		return Plan{}, &Rejection{Message: "no"}
	})}.Plan(in)
	if !isRejection(err) {
		t.Errorf("got %v, want the rejection", err)
	}

	plan, err = plannerAdapter{planFunc(func(Input) (Plan, error) {
		return Plan{Run: func(context.Context, pgx.Tx) (any, error) {
			return nil, errors.Join(errors.New("also"), &Rejection{Message: "no"})
		}}, nil
	})}.Plan(in)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := plan.Run(t.Context(), nil); !isRejection(err) {
		t.Errorf("got %v, want the rejection", err)
	}

	_, err = plannerAdapter{planFunc(func(Input) (Plan, error) {
		return Plan{Result: 1, Run: func(context.Context, pgx.Tx) (any, error) { return nil, nil }}, nil
	})}.Plan(in)
	if err == nil {
		t.Error("a plan with both Run and Result is taken")
	}
}

// TestReasonOfRejection: a valid reason reaches the service. An invalid one is
// an error of the handler, which is neither stored nor logged with its text.
func TestReasonOfRejection(t *testing.T) {
	for _, reason := range []string{"", "out_of_stock", "Stock.EMPTY-2"} {
		got, ok := errors.AsType[*txn.Rejection](toInternalError(&Rejection{Message: "no", Reason: reason}))
		if !ok || got.Reason != reason {
			t.Errorf("got %+v, want the reason %q", got, reason)
		}
	}

	for _, reason := range []string{"no tea", "tea\x00", "tea\n", "tea\xff", strings.Repeat("tea", 22)} {
		err := toInternalError(&Rejection{Message: "no", Reason: reason})
		if _, ok := errors.AsType[*txn.Rejection](err); ok || err == nil || strings.Contains(err.Error(), "tea") {
			t.Errorf("%q: got %v, want an error that is no rejection and has no reason", reason, err)
		}
	}
}

// TestParsedPayloadsAreNotCheckedAgain: Plan gets the value of a payload that
// Parse accepts. The JSON Schema judges the others.
func TestParsedPayloadsAreNotCheckedAgain(t *testing.T) {
	schema, err := compileSchema(withSchema{emptyPlan, Schema{
		JSON:  []byte(`{"type": "object"}`),
		Parse: func(payload json.RawMessage) (any, bool) { return "parsed", string(payload) == `{}` },
	}})
	if err != nil {
		t.Fatal(err)
	}

	if value, ok := schema.(txn.Parser).Parse(json.RawMessage(`{}`)); !ok || value != "parsed" {
		t.Errorf("got %v, %t", value, ok)
	}

	if mistakes := schema.Validate(json.RawMessage(`[]`)); len(mistakes) != 1 {
		t.Errorf("got %v, want one mistake", mistakes)
	}
}

// A handler's Parse cannot accept a name that differs from a declared one only in letter case.
func TestParsedPayloadsHaveTheDeclaredNames(t *testing.T) {
	schema, err := compileSchema(withSchema{emptyPlan, Schema{
		JSON:  []byte(`{"properties": {"amount": {}}}`),
		Parse: func(json.RawMessage) (any, bool) { return "parsed", true },
	}})
	if err != nil {
		t.Fatal(err)
	}

	if _, ok := schema.(txn.Parser).Parse(json.RawMessage(`{"amount": 1, "Amount": 2}`)); ok {
		t.Error("got a parsed payload, want it left to the schema")
	}
}

// TestSelectorsThatFail: a bug in a user's selector is answered 500 and names
// the selector; a refusal reaches the client unchanged.
func TestSelectorsThatFail(t *testing.T) {
	queues := []txn.Queue{{Broker: "a", ID: 0}, {Broker: "a", ID: 1}}
	for name, tt := range map[string]struct {
		f    selectFunc
		code txn.Code
	}{
		"panics": {func([]Queue, SelectorInput) (Choice, error) { panic("no") }, txn.CodeInternal},
		"foreign queue": {
			func([]Queue, SelectorInput) (Choice, error) { return Choice{Queue: Queue{"b", 7}}, nil },
			txn.CodeInternal,
		},
		"fails": {
			func([]Queue, SelectorInput) (Choice, error) { return Choice{}, errors.New("no") },
			txn.CodeInternal,
		},
		"refuses": {
			func([]Queue, SelectorInput) (Choice, error) { return Choice{}, Invalid(FieldError{"/shard_key", "no"}) },
			txn.CodeInvalidRequest,
		},
		"has no queue": {
			func([]Queue, SelectorInput) (Choice, error) { return Choice{}, NoQueue("no") },
			txn.CodeBrokerUnavailable,
		},
		"chooses": {func(queues []Queue, in SelectorInput) (Choice, error) {
			defer clear(queues) // a selector may change its list
			return Choice{Queue: queues[1], Reason: in.Header("X")}, nil
		}, ""},
	} {
		code, err := applyOptions([]Option{WithSelector("mine", func(Options) (Selector, error) { return tt.f, nil })})
		if err != nil {
			t.Fatal(err)
		}

		s, err := code.Selectors.New(selector.Spec{Type: "mine"})
		if err != nil {
			t.Fatal(err)
		}

		route, err := s.Select(queues, txn.SelectorInput{ShardKey: "k"})
		if tt.code == "" {
			choseSecond := route.Queue == queues[1] && queues[1].ID == 1 && route.Selector == "mine"
			if err != nil || !choseSecond || selector.SplitsKeys(s) != "" {
				t.Errorf("%s: got %+v, %v", name, route, err)
			}
		} else if err == nil || txn.CodeOf(err) != tt.code {
			t.Errorf("%s: got %v, want %s", name, err, tt.code)
		}
	}
}
