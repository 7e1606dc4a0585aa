// Package selector chooses the queue of a message. It gets a sorted list of
// queues that is the same in every replica. All selectors except round_robin
// depend only on that list and the request.
//
// If a selector cannot choose, it returns a *txn.Error with the reason; it
// never falls back to another queue.
//
// Selectors cache results per list of queues, and recognize a list by its
// slice. So callers must not change a list; another list has to be another
// slice.
//
// A user's own type of selector is a [Factory] in a [Registry]. A configuration
// can then use its name as a type, and within lanes. Users reach this through
// the module's root package.
package selector

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// The types of selectors that New makes.
const (
	TypeHash       = "hash"        // FNV-1a 64 of the shard key, modulo the number of queues
	TypeJavaHash   = "java_hash"   // the queue that the Java client's SelectMessageQueueByHash picks for the shard key
	TypeConsistent = "consistent"  // the queue with the highest score for the key; few keys move when queues change
	TypeQueue      = "queue"       // the queue named by selector_arg
	TypeLanes      = "lanes"       // a named set of queues, and another selector inside it
	TypeRoundRobin = "round_robin" // the queues in turn, whatever the key
)

// Default is the type for a configuration without one.
const Default = TypeHash

// Spec is the configuration of a topic's or a kind's selector.
type Spec struct {
	Type     string       // empty: Default
	OnChange txn.OnChange // empty: not given
	Lanes    *Lanes       // only for TypeLanes
	KeyType  string       // only for TypeJavaHash: string, long or int; empty: string
	Options  Decode       // for a user's own type; nil: there are none
}

// Registry has the types of selectors that a configuration can name: the
// shipped ones, and a user's own. The zero Registry only has the shipped ones.
type Registry struct{ types map[string]selectorType }

// selectorType makes selectors of one type.
type selectorType struct {
	// build makes a selector. depth is the number of lanes selectors around it.
	build func(r Registry, spec Spec, depth int) (txn.Selector, []*OptionError)
	own   bool // a user's own type, which reads its options itself
}

// simpleType is a shipped type without options.
func simpleType(create func() txn.Selector) selectorType {
	return selectorType{build: func(Registry, Spec, int) (txn.Selector, []*OptionError) { return create(), nil }}
}

// shipped returns a new Registry of the shipped types.
func shipped() Registry {
	return Registry{map[string]selectorType{
		TypeHash:       simpleType(func() txn.Selector { return &hash{} }),
		TypeJavaHash:   {build: buildJavaHash},
		TypeConsistent: simpleType(func() txn.Selector { return &consistent{} }),
		TypeQueue:      simpleType(func() txn.Selector { return namedQueue{} }),
		TypeRoundRobin: simpleType(newRoundRobin),
		TypeLanes:      {build: buildLanes},
	}}
}

// New returns the selector of a spec with a shipped type; see Registry.New.
func New(spec Spec) (txn.Selector, error) { return Registry{}.New(spec) }

// New returns the selector of the spec. It is safe for concurrent use. The
// error has all mistakes of the spec; see OptionErrors.
func (r Registry) New(spec Spec) (txn.Selector, error) {
	s, mistakes := r.orShipped().build(spec, 0)
	switch spec.OnChange {
	case "", txn.OnChangeRemap, txn.OnChangeRefuse:
	default:
		mistakes = append(mistakes, OptionErrorf("/on_change", "must be %s or %s", txn.OnChangeRemap,
			txn.OnChangeRefuse))
	}

	if len(mistakes) > 0 {
		return nil, joinErrors(mistakes)
	}
	return s, nil
}

func (r Registry) build(spec Spec, depth int) (txn.Selector, []*OptionError) {
	name := cmp.Or(spec.Type, Default)
	t, ok := r.types[name]
	if !ok {
		return nil, []*OptionError{
			OptionErrorf("/type", "selector type %q is unknown; there are %s", name, strings.Join(r.Types(), ", ")),
		}
	}
	return t.build(r, spec, depth)
}

// Types returns the names of all types, sorted.
func (r Registry) Types() []string { return slices.Sorted(maps.Keys(r.orShipped().types)) }

// Has reports whether a type of this name exists, and whether it is a user's own.
func (r Registry) Has(name string) (known, own bool) {
	t, ok := r.orShipped().types[name]
	return ok, t.own
}

func (r Registry) orShipped() Registry {
	if r.types == nil {
		return shipped()
	}
	return r
}

// OptionError is one mistake in the options of a selector. Package config adds
// line and column.
type OptionError struct {
	Pointer string // RFC 6901, relative to the selector's mapping; empty: the whole mapping
	Err     error
}

// Error returns the pointer and the mistake.
func (e *OptionError) Error() string {
	if e.Pointer == "" {
		return e.Err.Error()
	}
	return e.Pointer + ": " + e.Err.Error()
}

// Unwrap returns the mistake.
func (e *OptionError) Unwrap() error { return e.Err }

// OptionErrors returns all mistakes in an error of New or of a Factory.
func OptionErrors(err error) []*OptionError {
	if err == nil {
		return nil
	}

	if many, ok := err.(interface{ Unwrap() []error }); ok { //nolint:errorlint // only the outermost error is split here
		var list []*OptionError
		for _, one := range many.Unwrap() {
			list = append(list, OptionErrors(one)...)
		}
		return list
	}

	if one, ok := errors.AsType[*OptionError](err); ok {
		return []*OptionError{one}
	}
	return []*OptionError{{Err: err}}
}

// joinErrors joins mistakes into one error.
func joinErrors(mistakes []*OptionError) error {
	list := make([]error, len(mistakes))
	for i, e := range mistakes {
		list[i] = e
	}
	return errors.Join(list...)
}

// prefixPointers returns copies of the errors with the prefix before their JSON
// Pointers.
func prefixPointers(prefix string, mistakes []*OptionError) []*OptionError {
	list := make([]*OptionError, len(mistakes))
	for i, e := range mistakes {
		list[i] = &OptionError{prefix + e.Pointer, e.Err}
	}
	return list
}

// noQueueError is the error for a topic without any usable queue. Callers pass at
// least one queue; this check prevents a panic of the modulo.
func noQueueError() error {
	return txn.Errorf(txn.CodeBrokerUnavailable, "the topic has no usable queue")
}
