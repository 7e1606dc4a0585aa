package server

import (
	"fmt"
	"maps"
	"slices"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/further"
)

// Kinds makes the kinds of the configuration, sorted by name, and their local
// transactions.
func (c Code) Kinds(file *config.File) ([]*txn.Kind, map[string]task.Program, error) {
	kinds := make([]*txn.Kind, 0, len(file.Kinds))
	programs := make(map[string]task.Program, len(file.Kinds))

	for _, name := range slices.Sorted(maps.Keys(file.Kinds)) {
		k := file.Kinds[name]
		kind := k.Kind
		kind.OnlyOwnKeys = file.Topics[k.Topic].OnlyOwnKeys

		var err error
		kind.Destination, err = c.Destination(k.Topic, k.Selector, k.Ordered)
		if err != nil {
			return nil, nil, fmt.Errorf("kind %s: %w", name, err)
		}

		switch {
		case k.Local.External != nil:
			kind.Local = txn.LocalExternal
		case k.Local.Handler == "":
			kind.Local = txn.LocalSQL
			programs[name] = sqlProgram(&k.Local)
		default:
			kind.Local = txn.LocalHandler
			handler, ok := c.Handlers[k.Local.Handler]
			if !ok {
				known := slices.Sorted(maps.Keys(c.Handlers))
				message := fmt.Sprintf("no handler has the name %q; this binary has %v", k.Local.Handler, known)
				return nil, nil, file.ErrorAt(k.Local.Place, message)
			}

			programs[name] = handler.Program
			if kind.Schema == nil {
				kind.Schema = handler.Schema
			}
		}

		if len(kind.Messages) > 0 {
			isOrdered := func(topic string) bool { return file.Topics[topic].Ordered }
			kind.Further, err = further.New(kind.Messages, isOrdered)
			if err != nil {
				return nil, nil, fmt.Errorf("kind %s: %w", name, err)
			}
		}

		kinds = append(kinds, &kind)
	}

	return kinds, programs, nil
}

func sqlProgram(local *config.Local) task.SQL {
	p := task.NewChecked(local.SQL, local.Checks)
	p.Isolation = local.Isolation
	p.LockTimeout = local.LockTimeout
	p.Rules.Answers = local.ErrorAnswers
	p.Rules.PublicHints = local.PublicHints

	return p
}

// Destination makes a destination with its selector. Where the configuration
// gives no on_change, keys of ordered kinds are refused when their queue would
// change, because their order would break; other keys move.
func (c Code) Destination(topic string, spec selector.Spec, ordered bool) (txn.Destination, error) {
	s, err := c.Selectors.New(spec)
	if err != nil {
		return txn.Destination{}, fmt.Errorf("the selector of topic %s: %w", topic, err)
	}

	onChange := spec.OnChange
	switch {
	case onChange != "":
	case ordered:
		onChange = txn.OnChangeRefuse
	default:
		onChange = txn.OnChangeRemap
	}

	d := txn.Destination{Topic: topic, Selector: s, OnChange: onChange, Java: spec.Type == selector.TypeJavaHash}
	if ordered {
		d.Selector = selector.ByKey(s)
		d.OrderedSelector, err = spec.Text()
		if err != nil {
			return d, fmt.Errorf("the selector of topic %s: %w", topic, err)
		}
	}

	return d, nil
}

// Topics makes the destinations of messages that belong to no kind.
func (c Code) Topics(file *config.File) (map[string]txn.Destination, error) {
	topics := make(map[string]txn.Destination, len(file.Topics))
	for name, topic := range file.Topics {
		destination, err := c.Destination(name, topic.Selector, false)
		if err != nil {
			return nil, err
		}
		topics[name] = destination
	}

	return topics, nil
}

// publishTopics makes the topics to which messages can be published in SQL, sorted
// by name.
func (c Code) publishTopics(file *config.File) ([]publisher.Topic, error) {
	resultKinds := make(map[string][]string) // by topic
	for _, name := range slices.Sorted(maps.Keys(file.Kinds)) {
		if kind := file.Kinds[name]; kind.Body == txn.BodyResult {
			resultKinds[kind.Topic] = append(resultKinds[kind.Topic], name)
		}
	}

	topics := make([]publisher.Topic, 0, len(file.Topics))
	for _, name := range slices.Sorted(maps.Keys(file.Topics)) {
		topic := file.Topics[name]
		d, err := c.Destination(name, topic.Selector, topic.Ordered)
		if err != nil {
			return nil, err
		}

		declared, err := topic.Declared()
		if err != nil {
			return nil, err
		}
		declared.ResultKinds = resultKinds[name]

		topics = append(topics, publisher.Topic{Destination: d, Declared: declared})
	}

	return topics, nil
}

// destinations returns the destinations of messages that are published in SQL.
func destinations(published []publisher.Topic) []txn.Destination {
	all := make([]txn.Destination, len(published))
	for i := range published {
		all[i] = published[i].Destination
	}
	return all
}

// TopicNames returns the names of all topics that messages can go to, sorted.
func TopicNames(file *config.File) []string { return slices.Sorted(maps.Keys(file.Topics)) }
