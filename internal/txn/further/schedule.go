package further

import (
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// id joins the parts of a message's id. source is the last pointer among them,
// which gets the blame for an invalid id.
func (m *maker) id(r *rule) (id string, source *Value) {
	if len(r.id) == 0 {
		return "", nil
	}

	var joined strings.Builder
	isComplete := true
	for i := range r.id {
		part := &r.id[i]
		if part.IsPointer() {
			source = part
		}

		mistakes := len(m.wrong)
		text := m.text(part)
		if text == "" && len(m.wrong) == mistakes {
			m.add(m.source(part), "is required (id of a message to the topic %s)", r.topic)
		}
		isComplete = isComplete && text != ""
		joined.WriteString(text)
	}
	id = joined.String()

	// The database would take a second message with the id for a retry, and drop it.
	if isComplete && m.ids[id] {
		m.add(m.source(source), "gives two messages the same id (id of a message to the topic %s)", r.topic)
	}
	if m.ids == nil {
		m.ids = make(map[string]bool)
	}
	m.ids[id] = true

	return id, source
}

// schedule returns when a message is due, or nil if it is sent after the commit.
func (m *maker) schedule(r *rule) *txn.Schedule {
	if r.delay != nil {
		return &txn.Schedule{Delay: *r.delay}
	}
	if r.at == nil {
		return nil
	}

	var text string
	if m.find(r.at).Kind() == '"' {
		text = m.text(r.at)
	}

	at, ok := txn.ParseTime(text)
	if !ok {
		m.add(m.pointer(r.at),
			"must be a time with its zone, like 2030-01-31T09:00:00+08:00 (deliver_at of a message to the topic %s)",
			r.topic)
		return nil
	}

	return &txn.Schedule{At: &at}
}
