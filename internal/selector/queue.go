package selector

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/txsvc/txsvc/internal/txn"
)

const argPointer = "/selector_arg"

// namedQueue picks the queue that selector_arg names, by an id or by {"broker": …,
// "id": …}. An id alone is enough if exactly one broker has it.
type namedQueue struct{}

// reference is the long form of selector_arg. nil means that a member is missing.
type reference struct {
	Broker *string `json:"broker"`
	ID     *int    `json:"id"`
}

func (namedQueue) Name() string { return TypeQueue }

func (namedQueue) Select(queues []txn.Queue, in txn.SelectorInput) (txn.Route, error) {
	if len(queues) == 0 {
		return txn.Route{}, noQueueError()
	}

	queue, reason, err := findQueue(queues, bytes.TrimSpace(in.Arg))
	if err != nil {
		return txn.Route{}, err
	}
	return txn.Route{Queue: queue, Selector: TypeQueue, Reason: reason}, nil
}

// findQueue decodes the argument, whose first character shows its form.
func findQueue(queues []txn.Queue, arg jsontext.Value) (txn.Queue, string, error) {
	switch arg.Kind() {
	case '0':
		id, err := strconv.Atoi(string(arg))
		if err != nil {
			return txn.Queue{}, "", invalidArg("", "must be a whole number: a queue's id")
		}
		queue, err := byID(queues, id)
		return queue, "selector_arg names the id", err
	case '{':
		queue, err := byReference(queues, arg)
		return queue, "selector_arg names broker and id", err
	case 'n', 0:
		return txn.Queue{}, "", invalidArg("", "is required: the queue's id, or an object with broker and id")
	default:
		return txn.Queue{}, "", invalidArg("", "must be a queue's id, or an object with broker and id")
	}
}

// byID finds the only queue with the id.
func byID(queues []txn.Queue, id int) (txn.Queue, error) {
	found := -1
	for i, queue := range queues {
		if queue.ID != id {
			continue
		}
		if found >= 0 {
			return txn.Queue{}, invalidArg("", "the id %d is on the brokers %s and %s: name the broker, too",
				id, queues[found].Broker, queue.Broker)
		}
		found = i
	}

	if found < 0 {
		return txn.Queue{}, invalidArg("", "there is no usable queue with the id %d", id)
	}
	return queues[found], nil
}

func byReference(queues []txn.Queue, arg jsontext.Value) (txn.Queue, error) {
	want, err := parseReference(arg)
	if err != nil {
		return txn.Queue{}, err
	}

	for _, queue := range queues {
		if queue == want {
			return queue, nil
		}
	}

	missing := txn.Invalid(txn.FieldError{Pointer: argPointer, Message: "there is no usable queue " + want.String()})
	if !slices.ContainsFunc(queues, func(q txn.Queue) bool { return q.Broker == want.Broker }) {
		missing.Cause = txn.ErrBrokerAbsent
	}
	return txn.Queue{}, missing
}

func parseReference(arg jsontext.Value) (txn.Queue, error) {
	var ref reference
	if err := json.Unmarshal(arg, &ref, json.RejectUnknownMembers(true)); err != nil {
		return txn.Queue{}, decodeError(err)
	}

	if ref.Broker == nil || *ref.Broker == "" {
		return txn.Queue{}, invalidArg("/broker", "is required: the broker's name")
	}
	if ref.ID == nil {
		return txn.Queue{}, invalidArg("/id", "is required: the queue's id on the broker")
	}
	return txn.Queue{Broker: *ref.Broker, ID: *ref.ID}, nil
}

// decodeError says where the argument is wrong. The messages of the JSON
// library are for Go programmers.
func decodeError(err error) error {
	if semantic, ok := errors.AsType[*json.SemanticError](err); ok {
		if errors.Is(err, json.ErrUnknownName) {
			return invalidArg(string(semantic.JSONPointer), "is unknown: there are broker and id")
		}
		return invalidArg(string(semantic.JSONPointer), "has the wrong type: broker is a string, id a whole number")
	}

	if syntactic, ok := errors.AsType[*jsontext.SyntacticError](err); ok && errors.Is(err, jsontext.ErrDuplicateName) {
		return invalidArg(string(syntactic.JSONPointer), "is there twice")
	}
	return invalidArg("", "is not valid JSON")
}

func invalidArg(pointer, format string, args ...any) error {
	return txn.Invalid(txn.FieldError{Pointer: argPointer + pointer, Message: fmt.Sprintf(format, args...)})
}
