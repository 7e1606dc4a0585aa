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
	parts     []way  // of a mixed way, whose requests take them in turn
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

// mixedWay has one way of each sort. Their number divides that of the keys, so
// each key keeps its way.
func mixedWay() way {
	parts, _ := matching(allWays(), "half,ordered-5000,outbox,published,scheduled") // all exist
	return way{name: "mixed", keys: defaultKeys, parts: parts}
}

// all returns the way's parts, or the way itself.
func (w way) all() []way {
	if len(w.parts) == 0 {
		return []way{w}
	}
	return w.parts
}

// isOrdered reports whether the n-th request keeps the order of its key.
func (w way) isOrdered(n int) bool {
	all := w.all()
	return all[n%len(all)].ordered
}

// config returns the service's configuration file for this way.
func (w way) config(topic string) []byte {
	text := fmt.Appendf(nil, "topics:\n  %s: {selector: {type: hash}}\nkinds:", topic)
	for _, part := range w.all() {
		text = fmt.Appendf(text, `
  %[1]s:
    path: /v1/notes/%[1]s
    topic: %[2]s
    ordered: %[3]t
    %[4]s
    local:
      sql: |
        insert into bench.incident_notes (id, shard_key, n) values (@id, @shard_key, (@payload->>'n')::int)
        returning seq, at
`, part.name, topic, part.ordered, part.option)
	}

	return text
}
