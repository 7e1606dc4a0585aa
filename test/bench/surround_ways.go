package main

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// surroundWay is a way in, with a topic of its own. A kind has the name of its topic.
//
// Each message has a number, and a note with that number. The consumer reports the
// number from the property [consumers.PropOrigin].
type surroundWay struct {
	way
	brokers []int // that have the topic
	backlog int   // messages that one transaction publishes, in a turn with backlogs

	isExternal, hasFurther, usesProducer bool
}

// furtherOffset is added to the number of a request, for its further message.
const furtherOffset = 1_000_000_000

// These statements send the messages with the numbers $1 to $2 to the topic $3, which has
// $4 keys. Their keys are those of [trial.send]. A note gets its seq under the key's lock.
const (
	insertNumbered = `INSERT INTO bench.incident_notes (id, shard_key, n)
		SELECT n, key, n FROM generate_series($1::int, $2::int) AS n,
			concat($3::text, '/', n / 2 % $4::int) AS key,
			format('{"n":%s,"text":"two of tea, one cup; ring twice"}', n) AS body,
			jsonb_build_object('` + consumers.PropOrigin + `', n::text) AS origin, `
	publishNumbered  = insertNumbered + `txsvc.publish($3, key, body, properties => origin)`
	scheduleNumbered = insertNumbered + `txsvc.schedule($3, key, body, now() + interval '100 ms', properties => origin)`
)

// surroundKeys is the number of shard keys of a way.
const surroundKeys = 32

func newSurroundWay(w way) surroundWay {
	w.keys = surroundKeys
	return surroundWay{way: w, brokers: []int{nearBroker}}
}

var (
	halfWay             = newSurroundWay(way{name: "half"})
	orderedOutboxWay    = newSurroundWay(way{name: "ordered-outbox", ordered: true, option: "delivery: outbox"})
	publishedWay        = newSurroundWay(way{name: "published", statement: publishNumbered})
	orderedPublishedWay = newSurroundWay(way{name: "ordered-published", ordered: true, statement: publishNumbered})
	scheduledWay        = newSurroundWay(way{name: "scheduled", statement: scheduleNumbered})
	producerWay         = surroundWay{way: way{name: "producer", keys: surroundKeys}, usesProducer: true}
)

var serviceWays = []surroundWay{
	halfWay,
	newSurroundWay(way{name: "ordered", ordered: true}),
	newSurroundWay(way{name: "outbox", option: "delivery: outbox"}),
	orderedOutboxWay,
	{way: way{name: "external", keys: surroundKeys}, brokers: []int{nearBroker}, isExternal: true},
	{way: way{name: "further", keys: surroundKeys}, brokers: []int{nearBroker}, hasFurther: true},
	publishedWay,
	orderedPublishedWay,
	scheduledWay,
}

func (w surroundWay) withBacklog(name string, messages int) surroundWay {
	w.name = name
	w.backlog = messages
	return w
}

// local returns the lines of YAML for the local transaction of the way's kind.
func (w surroundWay) local(topic string) string {
	const insert = `insert into bench.incident_notes (id, shard_key, n) values (@id, @shard_key, (@payload->>'n')::int)`

	switch {
	case w.isExternal:
		return `local: {external: {expires_after: 1h}}`
	case w.hasFurther:
		return fmt.Sprintf(`local: {sql: "%s, (@id || '-further', @shard_key, (@payload->>'further')::int)"}
    messages: [{topic: %s, properties: {%s: /payload/further}}]`, insert, topic, consumers.PropOrigin)
	default:
		return `local: {sql: "` + insert + `"}`
	}
}

func (t *trial) topic(w surroundWay) string { return t.name + "-" + w.name }

// config returns the service's configuration file. It has no tags, and spells out order
// and expiry, so that it means the same to versions with other defaults.
func (t *trial) config() []byte {
	var topics, kinds []byte
	for _, w := range t.ways {
		if w.usesProducer {
			continue
		}

		topics = fmt.Appendf(topics, "\n  %s: {selector: {type: hash}, ordered: %t}", t.topic(w), w.ordered)
		if w.statement == "" {
			kinds = fmt.Appendf(kinds, `
  %[1]s:
    topic: %[1]s
    ordered: %[2]t
    %[3]s
    %[4]s`, t.topic(w), w.ordered, w.option, w.local(t.topic(w)))
		}
	}

	if kinds == nil {
		return fmt.Appendf(nil, "topics:%s\n", topics)
	}
	return fmt.Appendf(nil, "topics:%s\nkinds:%s\n", topics, kinds)
}

// send sends the n-th request, and returns the result of a sender. Two requests in a
// row share their key, so that their order is at stake.
func (t *trial) send(ctx context.Context, w surroundWay, n int) (refusal string) {
	if w.statement != "" {
		_, err := t.pool.Exec(ctx, w.statement, n, n, t.topic(w), w.keys)
		return refusalOf(err)
	}

	server := t.service
	if w.usesProducer {
		server = t.producer
	}

	url := "http://" + server.Address + "/v1/transactions"
	id := fmt.Sprintf("note-%08d", n)
	key := fmt.Sprintf("%s/%d", t.topic(w), n/2%w.keys)
	payload := fmt.Sprintf(`{"n":%d,"further":"%d","text":"two of tea, one cup; ring twice"}`, n, n+furtherOffset)
	body := fmt.Appendf(nil, `{"kind":%q,"id":%q,"shard_key":%q,"payload":%s,"properties":{%q:"%d"}}`,
		t.topic(w), id, key, payload, consumers.PropOrigin, n)

	refusal = post(ctx, t.transport, url, t.survey.apiKey, body)
	if refusal != "" || !w.isExternal {
		return refusal
	}

	if _, err := t.pool.Exec(ctx, insertNote+"SELECT", id, key, n); err != nil {
		return refusalOf(err)
	}

	return t.commitExternal(ctx, url+"/"+id+"/commit")
}

// commitExternal repeats a refused commit, as a participant must. It returns the last refusal.
func (t *trial) commitExternal(ctx context.Context, url string) (refusal string) {
	for {
		cause := postFor(ctx, http.StatusOK, t.transport, url, t.survey.apiKey, []byte("{}"))
		if cause == "" {
			return refusal
		}

		refusal = cause
		if !pause.For(ctx, time.Second) {
			return refusal
		}
	}
}
