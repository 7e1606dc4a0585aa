package config

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// LoadTopics returns the topics of a configuration file, by name. Unlike Load,
// it needs neither the user's selectors nor the kinds' schemas, and ignores
// mistakes that do not concern topics.
func LoadTopics(name string) (map[string]Topic, error) {
	text, err := plaintext.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("reading the configuration: %w", err)
	}

	r := newFileReader(string(text), os.DirFS(filepath.Dir(name)), selector.Registry{})
	r.selectors.unchecked = true
	file := r.file()

	problems := slices.DeleteFunc(r.problems, func(p Problem) bool {
		return file != nil && strings.HasPrefix(p.Path, "kinds.") && !strings.HasSuffix(p.Path, ".topic")
	})
	if len(problems) > 0 {
		return nil, &Error{Name: name, Problems: sortProblems(problems)}
	}

	delete(file.Topics, "") // of a kind that names no topic

	return file.Topics, nil
}

// Declared returns the topic in the form that the database stores.
func (t Topic) Declared() (txn.DeclaredTopic, error) {
	text, err := t.Selector.Text()
	if err != nil {
		return txn.DeclaredTopic{}, fmt.Errorf("the selector of topic %s: %w", t.Name, err)
	}

	declared := txn.DeclaredTopic{Name: t.Name, Ordered: t.Ordered, Selector: text, OnlyOwnKeys: t.OnlyOwnKeys}
	if t.NoRewind || t.AllowsRewind {
		declared.NoRewind = &t.NoRewind
	}

	return declared, nil
}

// topics reads the topics. It returns false if the file has no valid list of them.
func (r *fileReader) topics(f field, file *File) bool {
	topics, ok := r.entries(f)
	for _, e := range topics {
		if mistake := txn.CheckTopic(e.name); mistake != "" {
			r.addKeyProblem(e, "%s", mistake)
		}

		topic := Topic{Name: e.name, Selector: selector.Spec{Type: selector.Default}}
		entries, _ := r.entries(e.field)
		r.readFields(entries, map[string]func(field){
			"selector":   func(f field) { topic.Selector = r.selectors.selector(f) },
			"id_in_keys": func(f field) { topic.OnlyOwnKeys = !r.bool(f) },
			"keep_body":  func(f field) { topic.KeepBody = r.bool(f) },
			"rewind_consumers": func(f field) {
				topic.AllowsRewind = r.bool(f)
				topic.NoRewind = !topic.AllowsRewind
			},
			"ordered": func(f field) {
				topic.Ordered = r.bool(f)
				if topic.Ordered {
					r.orderedTopics = append(r.orderedTopics, entry{name: e.name, field: f})
				}
			},
		})

		file.Topics[e.name] = topic
		file.Source[e.path] = e.node.String()
	}

	return ok
}

// checkOrder refuses an order that consumers could not see. A consumer reads
// each queue separately, so all messages of a shard key must go to one queue.
// All ordered kinds of a topic, and the topic itself if it is ordered, share
// one line for each shard key, so they need the same selector.
func (r *fileReader) checkOrder(file *File) {
	for _, e := range r.kindReader.locals.keyHolders {
		if !file.Kinds[e.name].Ordered {
			r.addProblem(e.field, "needs ordered: true, because only ordered kinds hold their shard keys")
		}
	}

	type orderedSelector struct{ owner, text string }
	first := make(map[string]orderedSelector) // by topic: the first ordered selector, which all others must equal
	for _, e := range r.orderedTopics {
		topic := file.Topics[e.name]
		report := func(mistake string) { r.addProblem(e.field, "%s", mistake) }
		if text, ok := r.orderedSelectorText(topic.Selector, report); ok {
			first[e.name] = orderedSelector{"the topic", text}
		}
	}

	for _, e := range r.kindReader.read {
		kind := file.Kinds[e.name]
		if !kind.Ordered {
			continue
		}

		report := func(mistake string) { r.addProblem(*e.ordered, "%s", mistake) }
		if e.ordered == nil {
			if _, isValid := first[kind.Topic]; !isValid {
				continue // the mistake is noted already, at the topic
			}
			report = func(mistake string) {
				r.addKeyProblem(e.entry, "is ordered like its topic, unless it has ordered: false, so it %s", mistake)
			}
		}

		text, ok := r.orderedSelectorText(kind.Selector, report)
		if !ok {
			continue
		}

		switch other, ok := first[kind.Topic]; {
		case !ok:
			first[kind.Topic] = orderedSelector{"the kind " + e.name, text}
		case other.text != text:
			report("needs the selector of " + other.owner + ", which is ordered, too, and has the same topic: " +
				"one key would go to two queues")
		}
	}
}

// inheritOrder gives each kind without the field ordered the value of its topic.
func (r *fileReader) inheritOrder(file *File) {
	for _, e := range r.kindReader.read {
		if kind := file.Kinds[e.name]; e.ordered == nil {
			kind.Ordered = file.Topics[kind.Topic].Ordered
			file.Kinds[e.name] = kind
		}
	}
}

// orderedSelectorText returns a text that is equal for equal selectors. It returns
// false if the selector is invalid, or may send one shard key to several
// queues; the mistake is then noted.
func (r *fileReader) orderedSelectorText(spec selector.Spec, report func(mistake string)) (string, bool) {
	s, err := r.selectors.types.New(spec)
	if err != nil {
		return "", false // the mistake is noted already, at the selector
	}

	if why := selector.SplitsKeys(s); why != "" {
		report("needs a selector that keeps a shard key in one queue; " + why)
		return "", false
	}

	text, err := spec.Text()
	onChange := cmp.Or(spec.OnChange, txn.OnChangeRefuse)

	return text + string(onChange), err == nil // an error is noted already, too
}

// applyDefaultSelectors gives each kind without a selector that of its topic. It adds
// undeclared topics with the default selector.
func (file *File) applyDefaultSelectors() {
	ensureTopic := func(name string) Topic {
		topic, ok := file.Topics[name]
		if !ok {
			topic = Topic{Name: name, Selector: selector.Spec{Type: selector.Default}}
			file.Topics[name] = topic
		}
		return topic
	}

	for name, kind := range file.Kinds {
		topic := ensureTopic(kind.Topic)
		for i := range kind.Messages {
			ensureTopic(kind.Messages[i].Topic)
		}

		if kind.Selector.Type == "" {
			kind.Selector = topic.Selector
			file.Kinds[name] = kind
		}
	}
}
