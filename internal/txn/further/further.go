// Package further creates the further messages of a transaction: those that it
// has beside its own. The rules for them are under the key "messages" in the
// configuration of a kind.
package further

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Rules implement txn.MessageRules.
type Rules struct {
	rules      []rule
	fromResult bool
}

// rule is a txn.MessageRule with parsed values.
type rule struct {
	topic    string
	ordered  bool
	each     *Value // points to an array that gives one message per element; nil: one message
	shardKey Value
	tag      Value
	keys     []Value
	names    []string // of the properties, sorted
	values   []Value  // of the properties, in the order of names
	body     Value
	id       []Value        // parts that are joined
	delay    *time.Duration // nil: none
	at       *Value         // points to the time of a scheduled message; nil: none
}

// New reads the rules of a kind. ordered reports whether a topic is ordered.
func New(rules []txn.MessageRule, ordered func(topic string) bool) (*Rules, error) {
	made := &Rules{rules: make([]rule, len(rules))}
	var err error
	read := func(text string) Value {
		v, wrong := Parse(text)
		if wrong != nil && err == nil {
			err = fmt.Errorf("the value %q of a further message: %w", text, wrong)
		}
		made.fromResult = made.fromResult || v.root == rootResult
		return v
	}

	for i := range rules {
		from := &rules[i]
		to := &made.rules[i]

		to.topic = from.Topic
		to.ordered = ordered(from.Topic)
		if from.Each != "" {
			to.each = new(read(from.Each))
		}
		to.shardKey = read(from.ShardKey)
		to.tag = read(from.Tag)
		to.body = read(from.Body)

		for _, key := range from.Keys {
			to.keys = append(to.keys, read(key))
		}
		to.names = slices.Sorted(maps.Keys(from.Properties))
		for _, name := range to.names {
			to.values = append(to.values, read(from.Properties[name]))
		}

		for _, part := range from.ID {
			to.id = append(to.id, read(part))
		}
		if from.DelayMS != nil {
			to.delay = new(time.Duration(*from.DelayMS) * time.Millisecond)
		}
		if from.DeliverAt != "" {
			to.at = new(read(from.DeliverAt))
		}

		// A scheduled message draws its sequence number only when it is due.
		if to.delay != nil || to.at != nil {
			to.ordered = false
		}
	}

	return made, err
}

// FromResult implements txn.MessageRules.
func (r *Rules) FromResult() bool { return r.fromResult }

// Make implements txn.MessageRules.
func (r *Rules) Make(request *txn.Request, result json.RawMessage) ([]txn.FurtherMessage, []txn.FieldError) {
	m := maker{
		request:   request,
		documents: documents{payload: request.Payload, result: result, shardKey: request.ShardKey},
	}
	for i := range r.rules {
		m.rule(&r.rules[i])
	}

	return m.made, m.wrong
}

// OrderedKeys implements txn.MessageRules.
func (r *Rules) OrderedKeys(request *txn.Request) []txn.FurtherMessage {
	m := maker{request: request, documents: documents{payload: request.Payload, shardKey: request.ShardKey}}
	for i := range r.rules {
		if full := &r.rules[i]; full.ordered && full.shardKey.root != rootResult {
			m.rule(&rule{
				topic:    full.topic,
				ordered:  true,
				each:     full.each,
				shardKey: full.shardKey,
				body:     full.shardKey,
			})
		}
	}

	// Make refuses the invalid keys later, with their pointers.
	return slices.DeleteFunc(m.made, func(f txn.FurtherMessage) bool { return len(txn.CheckShardKey(f.ShardKey)) > 0 })
}

// maker creates the messages for one request.
type maker struct {
	documents
	request *txn.Request
	made    []txn.FurtherMessage
	bytes   int             // of the bodies of made
	ids     map[string]bool // the chosen ids of made
	wrong   []txn.FieldError
}

// maxFieldErrors limits the number of field errors, because all elements of an array
// can have the same one.
const maxFieldErrors = 20

func (m *maker) add(pointer, format string, args ...any) {
	if len(m.wrong) < maxFieldErrors {
		m.wrong = append(m.wrong, txn.FieldError{Pointer: pointer, Message: fmt.Sprintf(format, args...)})
	}
}

func (m *maker) rule(r *rule) {
	if r.each == nil {
		m.message(r)
		return
	}

	list := m.find(r.each)
	kind := list.Kind()
	if kind == 0 || kind == 'n' { // missing or null: no messages
		return
	}
	if kind != '[' {
		m.add(m.pointer(r.each), "must be an array: there is a message to the topic %s for each element", r.topic)
		return
	}

	elements := jsontext.NewDecoder(bytes.NewReader(list), jsontext.AllowDuplicateNames(true))
	_, _ = elements.ReadToken() // the opening bracket
	for i := 0; elements.PeekKind() != ']' && len(m.wrong) < maxFieldErrors && m.bytes <= txn.MaxFurtherBytes; i++ {
		item, err := elements.ReadValue()
		if err != nil || len(m.made) == txn.MaxFurther {
			m.add(m.pointer(r.each), "has too many elements: a transaction can have %d further messages",
				txn.MaxFurther)
			return
		}

		end := int(elements.InputOffset()) // the item is a part of the list, so it needs no memory of its own
		m.item = list[end-len(item) : end]
		m.itemPointer = m.pointer(r.each) + "/" + strconv.Itoa(i)
		m.message(r)
	}

	m.item = nil
	m.itemPointer = ""
}

// message creates one message. Each field error has the JSON Pointer from which
// the invalid value came.
func (m *maker) message(r *rule) {
	from := map[string]*Value{"/shard_key": &r.shardKey, "/tag": &r.tag, "/body": &r.body}
	made := txn.FurtherMessage{
		Topic:    r.topic,
		Ordered:  r.ordered,
		ShardKey: m.text(&r.shardKey),
		Body:     m.body(&r.body),
	}
	made.Labels.Tag = m.text(&r.tag)

	made.ID, from["/id"] = m.id(r)
	made.Schedule = m.schedule(r)
	from["/deliver_at"] = r.at

	for i := range r.keys {
		if key := m.text(&r.keys[i]); key != "" {
			from["/keys/"+strconv.Itoa(len(made.Labels.Keys))] = &r.keys[i]
			made.Labels.Keys = append(made.Labels.Keys, key)
		}
	}
	for i, name := range r.names {
		if text := m.text(&r.values[i]); text != "" {
			if made.Labels.Properties == nil {
				made.Labels.Properties = make(map[string]string, len(r.names))
			}
			from[string(jsontext.Pointer("/properties").AppendToken(name))] = &r.values[i]
			made.Labels.Properties[name] = text
		}
	}

	for _, wrong := range made.Check(m.request) {
		field := wrong.Pointer[1:]
		if field == "id" && len(r.id) > 1 {
			field = "the joined id" // positions in the message count all parts
		}
		m.add(m.source(from[wrong.Pointer]), "%s (%s of a message to the topic %s)", wrong.Message, field, r.topic)
	}

	m.made = append(m.made, made)
	fitted := m.bytes <= txn.MaxFurtherBytes
	m.bytes += len(made.Body)
	if fitted && m.bytes > txn.MaxFurtherBytes {
		m.add(m.source(&r.body),
			"makes too many bytes of further messages: the bodies of a transaction can have %d MiB together",
			txn.MaxFurtherBytes>>20)
	}
}

// source returns the pointer for a mistake in a value. A literal text, or nil,
// has no place in the request.
func (m *maker) source(v *Value) string {
	if v == nil || !v.IsPointer() {
		return "/payload"
	}
	return m.pointer(v)
}
