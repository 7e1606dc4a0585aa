package client_test

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/client"
)

type schema struct {
	Properties map[string]schema `yaml:"properties"`
	Enum       []string          `yaml:"enum"`
}

type document struct {
	Components struct {
		Schemas map[string]schema `yaml:"schemas"`
	} `yaml:"components"`
}

// jsonFields returns the JSON names of a struct's fields, including those of
// embedded structs.
func jsonFields(t reflect.Type) (names []string) {
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !f.Anonymous && name != "-" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func sortedStrings[T ~string](list ...T) (all []string) {
	for _, one := range list {
		all = append(all, string(one))
	}
	slices.Sort(all)
	return all
}

// TestTypesAreThoseOfTheContract: the client's types have exactly the fields
// and values of openapi.yaml.
func TestTypesAreThoseOfTheContract(t *testing.T) {
	t.Parallel()

	text, err := os.ReadFile("../openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var d document
	if err := yaml.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}

	find := func(path string) schema {
		name, property, ofProperty := strings.Cut(path, ".")
		s, ok := d.Components.Schemas[name]
		if ofProperty {
			s, ok = s.Properties[property]
		}
		if !ok || len(s.Properties)+len(s.Enum) == 0 {
			t.Fatalf("openapi.yaml has no schema %s", path)
		}
		return s
	}

	for path, value := range map[string]any{
		"TransactionRequest": client.TransactionRequest{},
		"Transaction":        client.Transaction{},
		"Event":              client.Event{},
		"Queue":              client.Queue{},
		"Route":              client.Route{},
		"TransactionError":   client.TransactionError{},
		"Rejection":          client.Rejection{},
		"MessageRequest":     client.MessageRequest{},
		"BatchMessage":       client.Message{},
		"Receipt":            client.Receipt{},
		"RouteQuery":         client.RouteQuery{},
		"RoutePreview":       client.RoutePreview{},
		"Consumers":          client.Consumers{},
		"ConsumerGroup":      client.ConsumerGroup{},
		"DeadLetter":         client.DeadLetter{},
		"DeadLetterPage":     client.DeadLetterPage{},
		"ReplayRequest":      client.ReplayRequest{},
		"Replayed":           client.Replayed{},
		"Kind":               client.Kind{},
		"DecisionRequest":    client.Decision{},
		"Decision":           client.DecisionItem{},
		"DecisionOutcome":    client.DecisionOutcome{},
		"Problem":            client.Problem{},
		"FieldError":         client.FieldError{},
	} {
		var want []string
		for name := range find(path).Properties {
			want = append(want, name)
		}
		slices.Sort(want)

		if diff := cmp.Diff(want, jsonFields(reflect.TypeOf(value))); diff != "" {
			t.Errorf("%s and %T (-openapi.yaml +client):\n%s", path, value, diff)
		}
	}

	for path, got := range map[string][]string{
		"Transaction.state": sortedStrings(client.StatePrepared, client.StateCommitted, client.StateRolledBack,
			client.StateUnknown),
		"Transaction.delivery": sortedStrings(client.DeliveryNone, client.DeliveryPending, client.DeliveryDelivered),
		"MessageRequest.mode":  sortedStrings(client.ModeSync, client.ModeAsync, client.ModeOneway),
		"Receipt.status": sortedStrings(client.StatusSendOK, client.StatusFlushDiskTimeout,
			client.StatusFlushSlaveTimeout,
			client.StatusSlaveNotAvailable, client.StatusAccepted),
		"Problem.code": sortedStrings(client.CodeInvalidRequest, client.CodeUnauthenticated, client.CodeForbidden,
			client.CodeNotFound, client.CodeUnknownKind, client.CodeMethodNotAllowed, client.CodeConflict,
			client.CodePayloadTooLarge, client.CodeUnsupportedMediaType, client.CodeRejected,
			client.CodeIdempotencyMismatch, client.CodeOverloaded, client.CodeBrokerUnavailable,
			client.CodeDatabaseUnavailable, client.CodeKeysUnavailable, client.CodeUnconfirmed, client.CodeInternal),
		"TransactionError.code": sortedStrings(client.ReasonRejected, client.ReasonAbandoned, client.ReasonDelayed,
			client.ReasonUndeliverable, client.ReasonUndecided, client.ReasonResultTooLarge),
	} {
		if diff := cmp.Diff(sortedStrings(find(path).Enum...), got); diff != "" {
			t.Errorf("the values of %s (-openapi.yaml +client):\n%s", path, diff)
		}
	}
}
