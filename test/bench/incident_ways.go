package main

import "fmt"

// way is one way in which messages enter the service.
type way struct {
	name      string
	keys      int
	ordered   bool
	hasOutbox bool   // it has to accept requests while the broker is down
	option    string // a line of YAML for the kind
	statement string // SQL that clients run; empty: they send HTTP requests
}

func (w way) String() string { return w.name }

// These statements make the same business change as the kind. Their parameters
// are id, shard key, number, topic and body.
const (
	insertNote  = `WITH note AS (INSERT INTO bench.incident_notes (id, shard_key, n) VALUES ($1, $2, $3)) `
	publishNote = insertNote + `SELECT txsvc.publish($4, $2, $5::text)`

	// A scheduled message counts as backlog from its commit on, so its delay is
	// a small part of the second of traffic that may wait.
	scheduleNote = insertNote + `SELECT txsvc.schedule($4, $2, $5::text, now() + interval '100 ms', id => $1)`
)

func allWays() []way {
	const fallback, outbox = "fallback: outbox", "delivery: outbox"

	ways := []way{
		{name: "half", keys: defaultKeys},
		{name: "half-fallback", keys: defaultKeys, hasOutbox: true, option: fallback},
	}

	for _, base := range []way{
		{name: "ordered", ordered: true},
		{name: "ordered-fallback", ordered: true, hasOutbox: true, option: fallback},
		{name: "ordered-outbox", ordered: true, hasOutbox: true, option: outbox},
	} {
		for _, keys := range []int{1, 64, 5000} {
			w := base
			w.name = fmt.Sprintf("%s-%d", base.name, keys)
			w.keys = keys
			ways = append(ways, w)
		}
	}

	return append(ways,
		way{name: "outbox", keys: defaultKeys, hasOutbox: true, option: outbox},
		way{name: "published", keys: defaultKeys, hasOutbox: true, statement: publishNote},
		way{name: "scheduled", keys: defaultKeys, hasOutbox: true, statement: scheduleNote},
	)
}

// config returns the service's configuration file for this way.
func (w way) config(topic string) []byte {
	return fmt.Appendf(nil, `
topics:
  %[1]s: {selector: {type: hash}}
kinds:
  note:
    path: /v1/notes
    topic: %[1]s
    ordered: %[2]t
    %[3]s
    local:
      sql: |
        insert into bench.incident_notes (id, shard_key, n) values (@id, @shard_key, (@payload->>'n')::int)
        returning seq, at
`, topic, w.ordered, w.option)
}
