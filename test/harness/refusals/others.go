package refusals

import (
	"net/http"
	"strings"
)

// selectors adds arguments with which the selector finds no queue.
func (t *table) selectors() {
	const noLane = "it names the lane, and there is no default lane"
	const kind = `"shard_key":"acme","payload":1,"kind":`

	t.addDeep(endpoint{"/v1/transactions", kind + `"named"`}, []mistake{
		{"queue not named", `{%s}`, "/selector_arg", "is required: the queue's id, or an object with broker and id"},
		{
			"queue null",
			`{%s,"selector_arg":null}`,
			"/selector_arg",
			"is required: the queue's id, or an object with broker and id",
		},
		{
			"queue a string",
			`{%s,"selector_arg":"1"}`,
			"/selector_arg",
			"must be a queue's id, or an object with broker and id",
		},
		{
			"queue a list",
			`{%s,"selector_arg":[1]}`,
			"/selector_arg",
			"must be a queue's id, or an object with broker and id",
		},
		{
			"queue true",
			`{%s,"selector_arg":true}`,
			"/selector_arg",
			"must be a queue's id, or an object with broker and id",
		},
		{"queue 1.5", `{%s,"selector_arg":1.5}`, "/selector_arg", "must be a whole number: a queue's id"},
		{"queue 1e3", `{%s,"selector_arg":1e3}`, "/selector_arg", "must be a whole number: a queue's id"},
		{"queue -1", `{%s,"selector_arg":-1}`, "/selector_arg", "there is no usable queue with the id -1"},
		{
			"queue that is not there",
			`{%s,"selector_arg":99}`,
			"/selector_arg",
			"there is no usable queue with the id 99",
		},
		{
			"queue beyond integers",
			`{%s,"selector_arg":99999999999999999999}`,
			"/selector_arg",
			"must be a whole number: a queue's id",
		},
		{
			"queue without its broker",
			`{%s,"selector_arg":{"id":0}}`,
			"/selector_arg/broker",
			"is required: the broker's name",
		},
		{
			"queue with an empty broker",
			`{%s,"selector_arg":{"broker":"","id":0}}`,
			"/selector_arg/broker",
			"is required: the broker's name",
		},
		{
			"queue without its id",
			`{%s,"selector_arg":{"broker":"broker-a"}}`,
			"/selector_arg/id",
			"is required: the queue's id on the broker",
		},
		{
			"queue with an id of another type",
			`{%s,"selector_arg":{"broker":"broker-a","id":"0"}}`,
			"/selector_arg/id",
			"has the wrong type: broker is a string, id a whole number",
		},
		{
			"queue with an unknown member",
			`{%s,"selector_arg":{"broker":"broker-a","id":0,"x":1}}`,
			"/selector_arg/x",
			"is unknown: there are broker and id",
		},
		{
			"queue of another broker",
			`{%s,"selector_arg":{"broker":"broker-z","id":0}}`,
			"/selector_arg",
			"there is no usable queue broker-z:0",
		},
	}...)

	t.addDeep(endpoint{"/v1/transactions", kind + `"laned"`}, []mistake{
		{"lane missing", `{%s}`, "/selector_arg", "is required: " + noLane},
		{
			"lane unknown",
			`{%s,"selector_arg":"umbrella"}`,
			"/selector_arg",
			"names no lane, and there is no default lane",
		},
		{
			"lane an object",
			`{%s,"selector_arg":{"lane":"big"}}`,
			"/selector_arg",
			"names no lane, and there is no default lane",
		},
	}...)

	t.addDeep(endpoint{"/v1/transactions", kind + `"by-header"`}, mistake{
		"lane's header missing", `{%s}`, "", "the header X-Lane is required: " + noLane,
	})

	t.addDeep(endpoint{"/v1/transactions", `"kind":"by-payload","shard_key":"acme"`}, []mistake{
		{"lane's field missing", `{%s,"payload":{"tenant":{}}}`, "/payload/tenant/name", "is required: " + noLane},
		{
			"lane's field an object",
			`{%s,"payload":{"tenant":{"name":{}}}}`,
			"/payload/tenant/name",
			"must be a string: it names the lane",
		},
	}...)
}

const noTopic = "the configuration has no topic with this name"

// messages adds wrong single messages for POST /v1/messages.
func (t *table) messages() {
	const level = "must be a whole number from 1 on: one of the broker's delay levels (messageDelayLevel)"
	const base64 = "must be Base64 with + and / and padding (RFC 4648, section 4)"
	const twoBodies = "give either body or body_base64, not both"
	const rfc3339 = "must be a time as in RFC 3339, like 2030-01-31T12:00:00Z"
	at := t.messageEndpoint()

	t.addMalformed(at, []mistake{
		{"payload", `{%s,"payload":1}`, "/payload", "is not a field of this request"},
		{"kind", `{%s,"kind":"note"}`, "/kind", "is not a field of this request"},
		{"id", `{%s,"id":"i"}`, "/id", "is not a field of this request"},
		{"body given twice", `{%s,"body":1,"body":1}`, "/body", "is given more than once"},
		{"body with a name twice", `{%s,"body":{"a":1,"a":1}}`, "/body/a", "is given more than once"},
		{
			"body nested too deep",
			`{%s,"body":` + nested(129) + `}`,
			"/body" + strings.Repeat("/0", 128),
			"is nested more than 128 levels deep",
		},
		{"topic twice", `{%s,"body":1,"topic":1}`, "/topic", "is given more than once"},
		{"topic null", `{"topic":null}`, "/topic", "must be a string"},
		{"mode null", `{%s,"mode":null}`, "/mode", "must be a string"},
		{"mode empty", `{%s,"mode":""}`, "/mode", "must be sync, async or oneway"},
		{"two bodies", `{%s,"body":1,"body_base64":"AA=="}`, "/body_base64", twoBodies},
		{"two bodies, one null", `{%s,"body_base64":"AA==","body":null}`, "/body", twoBodies},
		{"Base64 null", `{%s,"body_base64":null}`, "/body_base64", "must be a string"},
		{"Base64 empty", `{%s,"body_base64":""}`, "/body_base64", "must not be empty: RocketMQ has no empty messages"},
		{"Base64 without padding", `{%s,"body_base64":"AA"}`, "/body_base64", base64},
		{"Base64 for URLs", `{%s,"body_base64":"-_8="}`, "/body_base64", base64},
		{"Base64 with a line's end", `{%s,"body_base64":"AA==\n"}`, "/body_base64", base64},
		{"Base64 with bits left over", `{%s,"body_base64":"AB=="}`, "/body_base64", base64},
		{"level 0", `{%s,"delay_level":0}`, "/delay_level", level},
		{"level -1", `{%s,"delay_level":-1}`, "/delay_level", level},
		{"level 1.5", `{%s,"delay_level":1.5}`, "/delay_level", level},
		{"level huge", `{%s,"delay_level":1e99}`, "/delay_level", level},
		{"level a string", `{%s,"delay_level":"1"}`, "/delay_level", level},
		{"level null", `{%s,"delay_level":null}`, "/delay_level", level},
		{"time a number", `{%s,"deliver_at":1}`, "/deliver_at", "must be a string"},
		{"time null", `{%s,"deliver_at":null}`, "/deliver_at", "must be a string"},
		{"time empty", `{%s,"deliver_at":""}`, "/deliver_at", rfc3339},
		{"time without a zone", `{%s,"deliver_at":"2030-01-31T12:00:00"}`, "/deliver_at", rfc3339},
		{"time of another form", `{%s,"deliver_at":"tomorrow"}`, "/deliver_at", rfc3339},
		{"time of a day that is not there", `{%s,"deliver_at":"2030-02-30T12:00:00Z"}`, "/deliver_at", rfc3339},
	}...)

	t.addDeep(at, []mistake{
		{"mode unknown", `{%s,"body":1,"mode":"SYNC"}`, "/mode", "must be sync, async or oneway"},
		{"body missing", `{%s}`, "/body", noBody},
		{
			"level and time",
			`{%s,"body":1,"delay_level":1,"deliver_at":"2001-01-31T12:00:00Z"}`,
			"/deliver_at",
			"cannot be given with delay_level: choose one of them",
		},
		{
			"level 19",
			`{%s,"body":1,"delay_level":19}`,
			"/delay_level",
			"must be a level from 1 to 18: 1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h",
		},
		{
			"time far ahead",
			`{%s,"body":1,"deliver_at":"2999-01-31T12:00:00Z"}`,
			"/deliver_at",
			"is more than 3 days ahead, which is the most that RocketMQ accepts (timerMaxDelaySec)",
		},
	}...)

	t.addDeep(endpoint{at.path, `"shard_key":"acme","body":1`}, []mistake{
		{"topic missing", `{%s}`, "/topic", "is required: one of the configuration's topics, " + t.topic},
		{"topic empty", `{%s,"topic":""}`, "/topic", "is required: one of the configuration's topics, " + t.topic},
		{
			"topic unknown",
			`{%s,"topic":"no-such-topic"}`,
			"/topic",
			"is not one of the configuration's topics: " + t.topic,
		},
		{
			"topic of the broker's own",
			`{%s,"topic":"RMQ_SYS_TRANS_HALF_TOPIC"}`,
			"/topic",
			"is not one of the configuration's topics: " + t.topic,
		},
	}...)
}

// batches adds invalid batches for POST /v1/messages.
func (t *table) batches() {
	const once = "is given once, beside batch: all messages of a batch go to one queue"
	const own = "cannot be given with batch: each of its messages has its own"
	const many = "has 1501 messages, at most 1000 are allowed: send the others as another batch"
	at := t.messageEndpoint()

	t.addMalformed(at, []mistake{
		{"batch an object", `{%s,"batch":{}}`, "/batch", "must be an array of messages"},
		{"batch null", `{%s,"batch":null}`, "/batch", "must be an array of messages"},
		{"batch of numbers", `{%s,"batch":[{"body":1},2]}`, "/batch/1", "must be an object: a message"},
		{"batch of arrays", `{%s,"batch":[[]]}`, "/batch/0", "must be an object: a message"},
		{"batch with a tag beside it", `{%s,"batch":[{"body":1}],"tag":"t"}`, "/tag", own},
		{"batch with keys beside it", `{%s,"batch":[{"body":1}],"keys":["t"]}`, "/keys", own},
		{"batch with properties beside it", `{%s,"properties":{"a":"b"},"batch":[{"body":1}]}`, "/properties", own},
		{"batch with a body before it", `{%s,"body":1,"batch":[{"body":1}]}`, "/body", own},
		{
			"delay in a batch",
			`{%s,"batch":[{"body":1,"delay_level":1}]}`,
			"/batch/0/delay_level",
			"is not possible in a batch: RocketMQ stores it at once",
		},
		{
			"time in a batch",
			`{%s,"batch":[{"body":1,"deliver_at":"x"}]}`,
			"/batch/0/deliver_at",
			"is not possible in a batch: RocketMQ stores it at once",
		},
		{"topic in a batch", `{%s,"batch":[{"body":1,"topic":"x"}]}`, "/batch/0/topic", once},
		{"shard key in a batch", `{%s,"batch":[{"body":1},{"shard_key":"x"}]}`, "/batch/1/shard_key", once},
		{"argument in a batch", `{%s,"batch":[{"body":1,"selector_arg":1}]}`, "/batch/0/selector_arg", once},
		{"mode in a batch", `{%s,"batch":[{"body":1,"mode":"sync"}]}`, "/batch/0/mode", once},
		{"batch in a batch", `{%s,"batch":[{"batch":[]}]}`, "/batch/0/batch", "is not a field of this request"},
		{"unknown field in a batch", `{%s,"batch":[{"body":1,"x":1}]}`, "/batch/0/x", "is not a field of this request"},
		{
			"two bodies in a batch",
			`{%s,"batch":[{"body":1},{"body":1,"body_base64":"AA=="}]}`,
			"/batch/1/body_base64",
			"give either body or body_base64, not both",
		},
		{
			"property of a batch a number",
			`{%s,"batch":[{"body":1},{"body":1,"properties":{"a/b":1}}]}`,
			"/batch/1/properties/a~1b",
			"must be a string",
		},
		{"batch of many", `{%s,"batch":[` + strings.Repeat(`{"body":1},`, 1500) + `{"body":1}]}`, "/batch", many},
	}...)

	t.addDeep(at, []mistake{
		{"batch of none", `{%s,"batch":[]}`, "/batch", "must have at least one message"},
		{"batch with an empty message", `{%s,"batch":[{"body":1},{}]}`, "/batch/1/body", noBody},
		{
			"batch that is delayed",
			`{%s,"delay_level":1,"batch":[{"body":1}]}`,
			"/batch",
			"a batch cannot be delayed: RocketMQ stores it at once; send its messages one by one",
		},
		{
			"batch with a reserved property",
			`{%s,"batch":[{"body":1},{"body":1,"properties":{"DELAY":"1"}}]}`,
			"/batch/1/properties/DELAY",
			"the name DELAY is reserved: a field of the request sets it",
		},
	}...)

	large := strings.Repeat("x", 2<<20)
	t.add(Case{
		Name:   "batch of more than 4 MiB",
		Path:   at.path,
		Deep:   true,
		Status: http.StatusRequestEntityTooLarge,
		Code:   "payload_too_large",
		Body:   `{` + at.validFields + `,"batch":[{"body":"` + large + `"},{"body":"` + large + `"}]}`,
		Detail: "the 2 messages have 4194472 bytes with their properties, the broker accepts 4194304 at once: " +
			"the first 1 would fit; it is not split, since a batch is stored whole or not at all",
	})
}

// reconciliations adds mistakes for POST /v1/reconciliations.
func (t *table) reconciliations() {
	t.addMalformed(endpoint{"/v1/reconciliations", `"since":"2030-01-31T12:00:00Z"`}, []mistake{
		{"no since", `{}`, "/since", "is required"},
		{"since a duration", `{"since":"1h"}`, "/since", "must be a time as in RFC 3339, like 2030-01-31T12:00:00Z"},
		{"until before since", `{%s,"until":"2030-01-31T11:00:00Z"}`, "/until", "must not be before since"},
		{"topic empty", `{%s,"topic":""}`, "/topic", "must not be empty"},
		{"repair a string", `{%s,"repair":"true"}`, "/repair", "must be true or false"},
		{"repair without a reason", `{%s,"repair":true}`, "/reason", "is required for a repair"},
		{"a dry run", `{%s,"dry_run":true}`, "/dry_run", "is not a field of this request"},
	}...)
}

// replays adds mistakes for POST /v1/dead-letters/replays.
func (t *table) replays() {
	const notGroup = "must have 1 to 255 letters, digits or the characters _ - % |"

	t.addMalformed(endpoint{"/v1/dead-letters/replays", `"group":"billing","reason":"fixed","dry_run":true`}, []mistake{
		{"no group", `{"reason":"fixed","dry_run":true}`, "/group", "is required"},
		{"group with a space", `{"group":"a b","reason":"fixed","dry_run":true}`, "/group", notGroup},
		{"no reason", `{"group":"billing","dry_run":false}`, "/reason", "is required"},
		{"no dry_run", `{"group":"billing","reason":"fixed"}`, "/dry_run", "is required"},
		{"transaction empty", `{%s,"transaction":""}`, "/transaction", "must not be empty"},
		{
			"until before since",
			`{%s,"since":"2030-01-31T12:00:00Z","until":"2030-01-31T11:00:00Z"}`,
			"/until",
			"must not be before since",
		},
		{"a state", `{%s,"state":"all"}`, "/state", "is not a field of this request"},
	}...)
}

// previews adds mistakes for POST /v1/routes/preview.
func (t *table) previews() {
	at := endpoint{"/v1/routes/preview", `"shard_key":"a"`}
	t.addMalformed(at, []mistake{
		{"neither kind nor topic", `{%s}`, "", "kind or topic is required"},
		{
			"kind and topic",
			`{%s,"kind":"k","topic":"t"}`,
			"/topic",
			"must be left out when kind is given: the kind has a topic",
		},
		{"kind empty", `{%s,"kind":""}`, "/kind", "must not be empty"},
		{"kind null", `{%s,"kind":null}`, "/kind", "must be a string"},
		{
			"kind long",
			`{%s,"kind":"` + strings.Repeat("k", 256) + `"}`,
			"/kind",
			"has 256 bytes, at most 255 are allowed",
		},
		{"topic empty", `{%s,"topic":""}`, "/topic", "must not be empty"},
		{"topic a number", `{%s,"topic":1}`, "/topic", "must be a string"},
		{"shard key a number", `{"kind":"k","shard_key":1}`, "/shard_key", "must be a string"},
		{"a tag", `{%s,"kind":"k","tag":"x"}`, "/tag", "is not a field of this request"},
		{"headers of lists", `{%s,"kind":"k","headers":{"A":["b"]}}`, "/headers/A", "must be a string"},
		{"headers no object", `{%s,"kind":"k","headers":[]}`, "/headers", "must be an object of strings"},
		{"headers null", `{%s,"kind":"k","headers":null}`, "/headers", "must be an object of strings"},
	}...)

	t.addDeep(endpoint{at.path, `"shard_key":"a","kind":"named"`}, mistake{
		"queue not named",
		`{%s}`,
		"/selector_arg",
		"is required: the queue's id, or an object with broker and id",
	})

	missing := Case{Path: at.path, Status: http.StatusNotFound, Deep: true}
	missing.Name = "preview of an unknown kind"
	missing.Code = "unknown_kind"
	missing.Body = `{"shard_key":"a","kind":"no.such"}`
	missing.Detail = `no kind has the name "no.such"`
	t.add(missing)

	missing.Name = "preview of an unknown topic"
	missing.Code = "not_found"
	missing.Body = `{"shard_key":"a","topic":"none"}`
	missing.Detail = noTopic
	t.add(missing)
}

// mediaTypes adds bodies whose type is not JSON in UTF-8.
func (t *table) mediaTypes() {
	const noJSON = "the Content-Type must be application/json"
	for _, at := range []endpoint{t.orderEndpoint(), t.noteEndpoint(), t.messageEndpoint(), t.previewEndpoint()} {
		for _, m := range []struct{ contentType, encoding, detail string }{
			{"application/json; charset=latin1", "", "the charset must be utf-8"},
			{"application/json; charset=utf-16", "", "the charset must be utf-8"},
			{"text/json", "", noJSON},
			{"text/plain", "", noJSON},
			{"application/x-www-form-urlencoded", "", noJSON},
			{"multipart/form-data; boundary=x", "", noJSON},
			{"application/jsonp", "", noJSON},
			{"application/json, text/plain", "", noJSON},
			{"*/*", "", noJSON},
			{"+json", "", noJSON},
			{"", "", noJSON},
			{"json; ; ;", "", noJSON},
			{"application/json", "br", "the Content-Encoding must be gzip, or none"},
			{"application/json", "identity, br", "a body may have one Content-Encoding"},
		} {
			header := http.Header{"Content-Type": {m.contentType}}
			if m.encoding != "" {
				header.Set("Content-Encoding", m.encoding)
			}

			t.add(Case{
				Name:   strings.Join([]string{at.path, "as", m.contentType, m.encoding}, " "),
				Path:   at.path,
				Header: header,
				Body:   `{` + at.validFields + `}`,
				Status: http.StatusUnsupportedMediaType,
				Code:   "unsupported_media_type",
				Detail: m.detail,
			})
		}
	}
}

// paths adds paths that do not exist.
func (t *table) paths() {
	add := func(method, path, detail string, deep bool) {
		t.add(Case{
			Name:   method + " " + path,
			Method: method,
			Path:   path,
			Status: http.StatusNotFound,
			Code:   "not_found",
			Detail: detail,
			Deep:   deep,
		})
	}

	for _, path := range []string{
		"///", "/v1", "/v1/", "/v2/transactions", "/V1/transactions", "/v1//transactions",
		"/v1/transactions/", "/v1/transactions/a/b",
		"/v1/transactions/a/", "/v1/orders/", "/v1/orders/a", "/healthz/", "/healthz/..",
		"/openapi.json", "/.git/config", "/v1/topics/", "/v1/topics/a", "/debug/pprof/",
	} {
		add(http.MethodGet, path, "nothing is served at this path", false)
	}

	add(http.MethodPost, "/v1/transactions/", "nothing is served at this path", false)
	add(http.MethodPost, "/v1/transactions/a/redeliver/", "nothing is served at this path", false)
	add("BREW", "/coffee", "nothing is served at this path", false)

	for _, id := range []string{"a%20b", "%20", "a%00", "%FF", "%C3%BC", "a%0Ab", "a%7F", strings.Repeat("x", 256)} {
		add(http.MethodGet, "/v1/transactions/"+id, "no transaction has this id", false)
		add(http.MethodPost, "/v1/transactions/"+id+"/redeliver", "no transaction has this id", false)
	}

	add(http.MethodGet, "/v1/transactions/no-such-id", "no transaction has this id", true)
	add(http.MethodGet, "/v1/transactions/'%20or%20''='", "no transaction has this id", false)
	add(http.MethodGet, "/v1/transactions/'or''='", "no transaction has this id", true)
	add(http.MethodPost, "/v1/transactions/no-such-id/redeliver", "no transaction has this id", true)
	add(http.MethodGet, "/v1/topics/no-such-topic/queues", noTopic, true)
}

// methods adds methods that a path does not support.
func (t *table) methods() {
	for _, m := range []struct{ method, path, allow string }{
		{"DELETE", "/v1/orders", "POST"},
		{"GET", "/v1/orders", "POST"},
		{"PUT", "/v1/orders", "POST"},
		{"PATCH", "/v1/orders", "POST"},
		{"TRACE", "/v1/orders", "POST"},
		{"BREW", "/v1/orders", "POST"},
		{"post", "/v1/orders", "POST"},
		{"GET", "/v1/messages", "POST"},
		{"GET", "/v1/routes/preview", "POST"},
		{"GET", "/v1/transactions/a/redeliver", "POST"},
		{"GET", "/v1/reconciliations", "POST"},
		{"GET", "/v1/dead-letters/replays", "POST"},
		{"POST", "/v1/losses", "GET, HEAD"},
		{"GET", "/v1/brokers/a/gone", "POST"},
		{"DELETE", "/v1/brokers/a/back", "POST"},
		{"POST", "/v1/activity", "GET, HEAD"},
		{"POST", "/v1/topics", "GET, HEAD"},
		{"POST", "/v1/kinds", "GET, HEAD"},
		{"POST", "/healthz", "GET, HEAD"},
		{"DELETE", "/metrics", "GET, HEAD"},
		{"POST", "/v1/topics/a/queues", "GET, HEAD"},
		{"PUT", "/v1/transactions/o-1", "GET, HEAD"},
		{"PUT", "/v1/transactions/a%2Fb", "GET, HEAD"},
		{"DELETE", "/v1/transactions/o-1", "GET, HEAD"},
	} {
		t.add(Case{
			Name:   m.method + " " + m.path,
			Method: m.method,
			Path:   m.path,
			Allow:  m.allow,
			Status: http.StatusMethodNotAllowed,
			Code:   "method_not_allowed",
			Detail: "this path answers " + m.allow,
		})
	}
}
