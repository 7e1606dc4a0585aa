package main

import (
	"cmp"
	"context"
	"fmt"
	"time"
	"uuid"
)

// companyWay is a way of sending, with the topics that it uses: those whose numbers
// are first, first+step and so on. Each topic has one kind, of the way that has it.
type companyWay struct {
	way
	first, step int
	delay       time.Duration // from the commit until a message is due
}

// publishInOrder is like publishNote, but gives the note its seq under the key's lock.
const publishInOrder = `INSERT INTO bench.incident_notes (id, shard_key, n)
	SELECT $1, $2, $3 FROM txsvc.publish($4, $2, $5::text)`

// kindWays is the number of ways that have kinds. They come first.
const kindWays = 4

var companyWays = []companyWay{
	{way: way{name: "half"}, first: 0, step: kindWays},
	{way: way{name: "ordered", ordered: true}, first: 1, step: kindWays},
	{way: way{name: "outbox", option: "delivery: outbox"}, first: 2, step: kindWays},
	{way: way{name: "ordered-outbox", ordered: true, option: "delivery: outbox"}, first: 3, step: kindWays},
	{way: way{name: "published", statement: publishNote}, first: 0, step: 2},
	{way: way{name: "ordered-published", ordered: true, statement: publishInOrder}, first: 1, step: 2},
	{way: way{name: "scheduled", statement: scheduleNote}, first: 0, step: 1, delay: 100 * time.Millisecond},
}

// config returns the service's configuration file. The alias gives each kind a statement
// of its own, as in a real installation.
func (s size) config() []byte {
	text := []byte("topics:\n")
	for i := range s.topics {
		text = fmt.Appendf(text, "  %s: {ordered: %t}\n", s.topic(i), i%2 == 1)
	}

	text = append(text, "kinds:"...)
	for i := range s.topics {
		w := companyWays[i%kindWays]
		text = fmt.Appendf(text, `
  %[1]s:
    path: /v1/notes/%[1]s
    topic: %[1]s
    ordered: %[2]t
    %[3]s
    local:
      sql: |
        insert into bench.incident_notes as "%[1]s" (id, shard_key, n)
        values (@id, @shard_key, (@payload->>'n')::int)
`, s.topic(i), w.ordered, w.option)
	}

	return text
}

// traffic describes the requests of one measurement. They take the ways in turn.
type traffic struct {
	ways     []companyWay
	isSpread bool // over all topics of a way; otherwise they go to its first topic
	keys     int  // of each way; 0: companyKeys
}

func (t traffic) String() string {
	if t.isSpread {
		return t.ways[0].name + ", spread"
	}
	return t.ways[0].name + ", one topic"
}

// asWay returns a way that knows which requests are ordered.
func (t traffic) asWay() (mixed way) {
	for _, w := range t.ways {
		mixed.parts = append(mixed.parts, w.way)
	}
	return mixed
}

// companyKeys is the number of shard keys of a way. It is prime, so that the keys
// meet all topics.
const companyKeys = 4999

// send sends the n-th request of the traffic.
func (in *installation) send(ctx context.Context, t traffic, n int) (refusal string) {
	w := t.ways[n%len(t.ways)]
	turn := n / len(t.ways)

	number := w.first
	if t.isSpread {
		topics := (in.topics - w.first + w.step - 1) / w.step
		number += turn % topics * w.step
	}

	topic := in.topic(number)
	id := uuid.NewV7().String()
	key := fmt.Sprintf("%s-%d-%d", w.name, number, turn%cmp.Or(t.keys, companyKeys))
	payload := fmt.Sprintf(`{"n":%d,"text":"two of tea, one cup; ring twice"}`, n)

	if w.statement != "" {
		_, err := in.pool.Exec(ctx, w.statement, id, key, n, topic, payload)
		return refusalOf(err)
	}

	body := fmt.Appendf(nil, `{"id":%q,"shard_key":%q,"payload":%s}`, id, key, payload)
	return post(ctx, in.transport, "http://"+in.address(n)+"/v1/notes/"+topic, in.company.apiKey, body)
}
