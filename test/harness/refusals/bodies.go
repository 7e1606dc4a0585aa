package refusals

import (
	"fmt"
	"net/http"
	"strings"
)

// syntax adds mistakes in the JSON itself, for all endpoints that accept JSON.
func (t *table) syntax() {
	for _, at := range []endpoint{t.orderEndpoint(), t.noteEndpoint(), t.messageEndpoint(), t.previewEndpoint()} {
		t.addMalformed(at, []mistake{
			{"empty", ``, "", "a JSON object is required as the body"},
			{"blank", " \n", "", "a JSON object is required as the body"},
			{"array", `[{%s}]`, "", "must be a JSON object"},
			{"string", `"x"`, "", "must be a JSON object"},
			{"number", `1`, "", "must be a JSON object"},
			{"true", `true`, "", "must be a JSON object"},
			{"null", `null`, "", "must be a JSON object"},
			{"form", `«shard_key=acme`, "", "is not valid JSON, at byte «"},
			{
				"two byte order marks",
				"\ufeff\ufeff{%s}",
				"",
				"is not valid JSON, at byte 0: here is the character U+FEFF, a byte order mark",
			},
			{"UTF-16", "\xff\xfe{\x00", "", "is not valid UTF-8, at byte 0"},
			{
				"UTF-16 without a byte order mark",
				"\x00{\x00}",
				"",
				"is not valid JSON, at byte 0: JSON has no zero bytes; send it as UTF-8",
			},
			{
				"typographic quotes",
				`{«“shard_key”:"a"}`,
				"",
				`is not valid JSON, at byte «: here is the character U+201C, a typographic quote, in the place of "`,
			},
			{
				"no-break space",
				"{%s,«\u00a0\"tag\":\"t\"}",
				"",
				"is not valid JSON, at byte «: here is the character U+00A0, a no-break space, in the place of a space",
			},
			{"trailing comma", `{%s«,}`, "", "is not valid JSON, at byte «: JSON has no comma after the last element"},
			{"NaN", `{%s,"selector_arg":«NaN}`, "/selector_arg", "is not valid JSON, at byte «: JSON has no NaN"},
			{
				"Markdown around it",
				"«```json\n{%s}\n```",
				"",
				"is not valid JSON, at byte «: this line is Markdown, not JSON",
			},
			{"two commas", `{%s,«,"tag":"t"}`, "", "is not valid JSON, at byte «"},
			{"single quotes", `{«'a':1}`, "", "is not valid JSON, at byte «: JSON has texts in double quotes"},
			{"name without quotes", `{«shard_key:"a"}`, "", "is not valid JSON, at byte «"},
			{"comment", `{%s «/* */}`, "", "is not valid JSON, at byte «: JSON has no comments"},
			{"cut after the brace", `{`, "", "the JSON ends before it is complete"},
			{"cut after a name", `{"shard_key"`, "/shard_key", "the JSON ends before it is complete"},
			{"cut in a string", `{"shard_key":"ac`, "/shard_key", "the JSON ends before it is complete"},
			{"a second object", `{%s}«{}`, "", "there is something after the JSON object, at byte «"},
			{"a second value further down", "{%s}\n\t «[", "", "there is something after the JSON object, at byte «"},
			{"garbage after it", `{%s}«x`, "", "there is something after the JSON object, at byte «"},
			{"NUL after it", "{%s}«\x00", "", "there is something after the JSON object, at byte «"},
			{"control character", "{\"shard_key\":\"a«\x01\"}", "/shard_key", "is not valid JSON, at byte «"},
			{"line break in a string", "{\"shard_key\":\"a«\n\"}", "/shard_key", "is not valid JSON, at byte «"},
			{"unknown escape", `{"shard_key":"«\x41"}`, "/shard_key", "is not valid JSON, at byte «"},
			{"invalid UTF-8", "{\"shard_key\":\"a«\xff\"}", "/shard_key", "is not valid UTF-8, at byte «"},
			{"overlong UTF-8", "{\"shard_key\":\"«\xc0\xaf\"}", "/shard_key", "is not valid UTF-8, at byte «"},
			{"surrogate in UTF-8", "{\"shard_key\":\"«\xed\xa0\x80\"}", "/shard_key", "is not valid UTF-8, at byte «"},
			{"lone surrogate", `{"shard_key":"«\ud800"}`, "/shard_key", "is not valid JSON, at byte «"},
			{"unknown field", `{%s,"shardKey":"x"}`, "/shardKey", "is not a field of this request"},
			{"unknown field of any name", `{%s,"a/b~c":{"x":[]}}`, "/a~1b~0c", "is not a field of this request"},
			{"unknown field without a name", `{%s,"":1}`, "/", "is not a field of this request"},
			{"field in upper case", `{%s,"Shard_Key":"x"}`, "/Shard_Key", "is not a field of this request"},
			{"field given twice", `{%s,"shard_key":"other"}`, "/shard_key", "is given more than once"},
			{
				"field given twice in other spelling",
				`{%s,"shar\u0064_key":"other"}`,
				"/shard_key",
				"is given more than once",
			},
			{
				"argument nested too deep",
				`{%s,"selector_arg":{"a":` + nested(128) + `}}`,
				"/selector_arg/a" + strings.Repeat("/0", 127),
				"is nested more than 128 levels deep",
			},
			{"number that is large when written out", `{%s,"selector_arg":[1e131071]}`, "/selector_arg/0", largeNumber},
			{
				"number of many digits",
				`{%s,"selector_arg":` + strings.Repeat("9", 1001) + `}`,
				"/selector_arg",
				largeNumber,
			},
			{
				"name twice inside an argument",
				`{%s,"selector_arg":{"a":{"b":1,"b":2}}}`,
				"/selector_arg/a/b",
				"is given more than once",
			},
		}...)
	}
}

const (
	badDuration  = "must be a time with its unit, like 10s"
	onlyExternal = "is only for kinds about which another service decides (local.external)"
)

const largeNumber = "is a number with too many digits: at most 1000 characters and an exponent of at most 400 are taken"

func nested(levels int) string { return strings.Repeat("[", levels) + strings.Repeat("]", levels) }

// transactions adds fields of a transaction with wrong types.
func (t *table) transactions() {
	for _, at := range []endpoint{t.orderEndpoint(), t.noteEndpoint()} {
		t.addDeep(at, []mistake{
			{"expiry of a kind that decides itself", `{%s,"expires_after":"1h"}`, "/expires_after", onlyExternal},
			{"check of a kind that decides itself", `{%s,"check_after":"10s"}`, "/check_after", onlyExternal},
		}...)
		t.addMalformed(at, []mistake{
			{"shard key a number", `{"payload":1,"shard_key":7}`, "/shard_key", "must be a string"},
			{"shard key null", `{"payload":1,"shard_key":null}`, "/shard_key", "must be a string"},
			{"id a number", `{%s,"id":1}`, "/id", "must be a string"},
			{"id null", `{%s,"id":null}`, "/id", "must be a string"},
			{"id empty", `{%s,"id":""}`, "/id", "must not be empty"},
			{"tag an array", `{%s,"tag":["x"]}`, "/tag", "must be a string"},
			{"tag cut short", `{%s,"tag":nul«}`, "/tag", "is not valid JSON, at byte «"},
			{"expiry a number", `{%s,"expires_after":60}`, "/expires_after", badDuration},
			{"expiry true", `{%s,"expires_after":true}`, "/expires_after", badDuration},
			{"expiry without a unit", `{%s,"expires_after":"60"}`, "/expires_after", badDuration},
			{"expiry of nothing", `{%s,"expires_after":"0s"}`, "/expires_after", "must be greater than zero"},
			{"expiry in the past", `{%s,"expires_after":"-1h"}`, "/expires_after", "must be greater than zero"},
			{"expiry beyond all times", `{%s,"expires_after":"9999999999999h"}`, "/expires_after", badDuration},
			{"check an object", `{%s,"check_after":{}}`, "/check_after", badDuration},
			{"keys a string", `{%s,"keys":"k"}`, "/keys", "must be an array of strings"},
			{"keys an object", `{%s,"keys":{"k":"v"}}`, "/keys", "must be an array of strings"},
			{"key a number", `{%s,"keys":["a",2]}`, "/keys/1", "must be a string"},
			{"key null", `{%s,"keys":["a",null]}`, "/keys/1", "must be a string"},
			{"keys cut", `{%s,"keys":["a"«}`, "/keys", "is not valid JSON, at byte «"},
			{"properties an array", `{%s,"properties":[]}`, "/properties", "must be an object of strings"},
			{"property an object", `{%s,"properties":{"a/b":{}}}`, "/properties/a~1b", "must be a string"},
			{"property null", `{%s,"properties":{"a":null}}`, "/properties/a", "must be a string"},
			{"property a number", `{%s,"properties":{"a":1}}`, "/properties/a", "must be a string"},
			{"property twice", `{%s,"properties":{"p":"1","p":"2"}}`, "/properties/p", "is given more than once"},
			{
				"local argument nested too deep",
				`{%s,"local_arg":` + nested(129) + `}`,
				"/local_arg" + strings.Repeat("/0", 128),
				"is nested more than 128 levels deep",
			},
			{"local argument of a large exponent", `{%s,"local_arg":1e-401}`, "/local_arg", largeNumber},
			{"a level of delay", `{%s,"delay_level":3}`, "/delay_level", notDelayed},
			{"a time of delivery", `{%s,"deliver_at":"2030-01-31T12:00:00Z"}`, "/deliver_at", notDelayed},
			{"a topic", `{%s,"topic":"orders"}`, "/topic", "is not a field of this request"},
			{"a queue", `{%s,"queue":{"broker":"broker-a","id":0}}`, "/queue", "is not a field of this request"},
		}...)
	}

	t.addMalformed(t.orderEndpoint(), []mistake{
		{"payload cut", `{"shard_key":"acme","payload":{"a":[1,`, "/payload/a", "the JSON ends before it is complete"},
		{
			"payload with NaN",
			`{"shard_key":"acme","payload":{"a":«NaN}}`,
			"/payload/a",
			"is not valid JSON, at byte «: JSON has no NaN",
		},
		{"payload with a leading zero", `{"shard_key":"acme","payload":0«1}`, "", "is not valid JSON, at byte «"},
		{"payload with a plus", `{"shard_key":"acme","payload":«+1}`, "/payload", "is not valid JSON, at byte «"},
		{
			"payload with a point and no digit",
			`{"shard_key":"acme","payload":1.«}`,
			"/payload",
			"is not valid JSON, at byte «",
		},
		{"payload hexadecimal", `{"shard_key":"acme","payload":0«x10}`, "", "is not valid JSON, at byte «"},
		{"payload a broken word", `{"shard_key":"acme","payload":tru«}`, "/payload", "is not valid JSON, at byte «"},
		{
			"payload with invalid UTF-8",
			"{\"shard_key\":\"a\",\"payload\":{\"a\":\"«\xc3(\"}}",
			"/payload/a",
			"is not valid UTF-8, at byte «",
		},
		{
			"payload with a name twice",
			`{"shard_key":"acme","payload":{"a":{"b":1,"b":2}}}`,
			"/payload/a/b",
			"is given more than once",
		},
		{
			"payload nested too deep",
			`{"shard_key":"acme","payload":` + nested(129) + `}`,
			"/payload" + strings.Repeat("/0", 128),
			"is nested more than 128 levels deep",
		},
	}...)

	place := "/payload" + strings.Repeat("/0", 508) // the service shortens longer pointers to whole segments
	t.add(Case{
		Name:   "payload nested beyond all measure",
		Path:   "/v1/orders",
		Body:   `{"shard_key":"acme","payload":` + nested(20_000) + `}`,
		Errors: []Field{{place, "is nested more than 128 levels deep"}},
		Detail: "/payload" + strings.Repeat("/0", 508) + "…",
	})
}

const notDelayed = "is not possible here: a transaction's message becomes visible at the commit; " +
	"schedule a further message with delay or deliver_at in the kind's messages, or with txsvc.schedule"

// kinds adds mistakes in the field "kind".
func (t *table) kinds() {
	t.addMalformed(t.orderEndpoint(), mistake{
		"kind beside the path",
		`{%s,"kind":"order.create"}`,
		"/kind",
		"is given by the path here and must be left out",
	})

	t.addMalformed(endpoint{t.noteEndpoint().path, `"shard_key":"acme","payload":1`}, []mistake{
		{"kind missing", `{%s}`, "/kind", "is required"},
		{"kind empty", `{%s,"kind":""}`, "/kind", "is required"},
		{"kind a number", `{%s,"kind":1}`, "/kind", "must be a string"},
		{"kind null", `{%s,"kind":null}`, "/kind", "must be a string"},
		{
			"kind long",
			`{%s,"kind":"` + strings.Repeat("k", 256) + `"}`,
			"/kind",
			"has 256 bytes, at most 255 are allowed",
		},
	}...)

	unknown := Case{Status: http.StatusNotFound, Code: "unknown_kind", Deep: true}
	for _, name := range []string{"no.such", "Note", "note "} {
		unknown.Name = "unknown kind " + name
		unknown.Path = "/v1/transactions"
		unknown.Body = `{"kind":"` + name + `","shard_key":"acme","payload":1}`
		unknown.Detail = fmt.Sprintf("no kind has the name %q", name)
		t.add(unknown)
	}
}

// severalMistakes adds requests with several mistakes. The answer lists all
// mistakes up to the first JSON syntax error.
func (t *table) severalMistakes() {
	t.add(Case{
		Name: "five mistakes",
		Path: "/v1/transactions",
		Body: `{"shard_key":1,"keys":[1,"a",2],"x":{},"payload":tru}`,
		Errors: []Field{
			{"/shard_key", "must be a string"},
			{"/keys/0", "must be a string"},
			{"/keys/2", "must be a string"},
			{"/x", "is not a field of this request"},
			{"/payload", "is not valid JSON, at byte 52"},
		},
	})

	t.add(Case{
		Name: "three fields and their meaning",
		Path: "/v1/transactions",
		Deep: true,
		Body: `{"kind":"note","shard_key":"","id":"a b","tag":"a||b"}`,
		Errors: []Field{
			{"/id", "must be printable ASCII without spaces; character 2 is not"},
			{"/shard_key", "is required and must not be empty"},
			{"/payload", "is required"},
			{"/tag", badTag},
		},
	})

	t.add(Case{
		Name: "two messages of a batch",
		Path: "/v1/messages",
		Deep: true,
		Body: `{` + t.messageEndpoint().validFields +
			`,"mode":"later","batch":[{"body":1,"tag":"*"},{"body":2},{"keys":[""]}]}`,
		Errors: []Field{
			{"/mode", "must be sync, async or oneway"},
			{"/batch/0/tag", badTag},
			{"/batch/2/body", noBody},
			{"/batch/2/keys/0", badKey},
		},
	})
}

// dotID is the error for the ids "." and "..".
const dotID = "must not be . or ..: clients take these out of a path (RFC 3986, section 5.2.4), " +
	"and could not ask for the transaction"

// ids adds ids and shard keys that no transaction can have.
func (t *table) ids() {
	const notASCII = "must be printable ASCII without spaces; character %d is not"

	t.addDeep(t.noteEndpoint(), []mistake{
		{"id with a space", `{%s,"id":"a b"}`, "/id", fmt.Sprintf(notASCII, 2)},
		{"id with a space at its end", `{%s,"id":"ab "}`, "/id", fmt.Sprintf(notASCII, 3)},
		{"id with a line break", `{%s,"id":"a\nb"}`, "/id", fmt.Sprintf(notASCII, 2)},
		{"id with NUL", `{%s,"id":"\u0000"}`, "/id", fmt.Sprintf(notASCII, 1)},
		{"id with DEL", `{%s,"id":"a\u007f"}`, "/id", fmt.Sprintf(notASCII, 2)},
		{"id not ASCII", `{%s,"id":"ä"}`, "/id", fmt.Sprintf(notASCII, 1)},
		{
			"id too long",
			`{%s,"id":"` + strings.Repeat("i", 256) + `"}`,
			"/id",
			"has 256 characters, at most 255 are allowed",
		},
		{"id a dot", `{%s,"id":"."}`, "/id", dotID},
		{"id two dots", `{%s,"id":".."}`, "/id", dotID},
	}...)

	for _, at := range []endpoint{
		{"/v1/transactions", `"kind":"note","payload":1`},
		{"/v1/messages", `"topic":"` + t.topic + `","body":1`},
	} {
		t.addDeep(at, shardKeys...)
	}
	t.addMalformed(endpoint{"/v1/routes/preview", `"kind":"note"`}, shardKeys...)
}

var shardKeys = []mistake{
	{"shard key missing", `{%s}`, "/shard_key", "is required and must not be empty"},
	{"shard key empty", `{%s,"shard_key":""}`, "/shard_key", "is required and must not be empty"},
	{
		"shard key too long",
		`{%s,"shard_key":"` + strings.Repeat("ü", 256) + `"}`,
		"/shard_key",
		"has 256 characters, at most 255 are allowed",
	},
	{"shard key with NUL", `{%s,"shard_key":"a\u0000"}`, "/shard_key", separators},
	{"shard key with a separator", `{%s,"shard_key":"a\u0001b"}`, "/shard_key", separators},
	{"shard key with the other separator", `{%s,"shard_key":"\u0002"}`, "/shard_key", separators},
}

// idempotencyKeys adds headers that contain no valid id.
func (t *table) idempotencyKeys() {
	const notQuoted = "the header Idempotency-Key begins with a quote and is not a string of RFC 9651, section 3.3.3"
	const withID = `{"shard_key":"acme","payload":{ },"id":"o-1"}`

	for _, test := range []struct {
		name, message string
		keys          []string
	}{
		{"empty", "the header Idempotency-Key must not be empty", []string{""}},
		{"empty quotes", "the header Idempotency-Key must not be empty", []string{`""`}},
		{"no closing quote", notQuoted, []string{`"k-1`}},
		{"a quote alone", notQuoted, []string{`"`}},
		{"parameter", notQuoted, []string{`"k-1";p=1`}},
		{"a list", notQuoted, []string{`"k-1", "k-2"`}},
		{"unknown escape", notQuoted, []string{`"k\n"`}},
		{"escape at the end", notQuoted, []string{`"k\`}},
		{"not ASCII in quotes", notQuoted, []string{`"kü"`}},
		{"two headers", "the header Idempotency-Key is given more than once", []string{"k-1", "k-2"}},
		{"the same twice", "the header Idempotency-Key is given more than once", []string{"k-1", "k-1"}},
	} {
		t.add(Case{
			Name:   "Idempotency-Key " + test.name,
			Path:   "/v1/orders",
			Header: http.Header{"Idempotency-Key": test.keys},
			Body:   `{` + t.orderEndpoint().validFields + `}`,
			Errors: []Field{{"/id", test.message}},
		})
	}

	for _, key := range []string{"k-1", `"k-1"`, "O-1"} {
		t.add(Case{
			Name:   "Idempotency-Key differs from id: " + key,
			Path:   "/v1/orders",
			Header: http.Header{"Idempotency-Key": {key}},
			Body:   withID,
			Errors: []Field{{"/id", "differs from the header Idempotency-Key"}},
		})
	}

	for key, message := range map[string]string{
		"a b":                    "must be printable ASCII without spaces; character 2 is not",
		`"a b"`:                  "must be printable ASCII without spaces; character 2 is not",
		"kü":                     "must be printable ASCII without spaces; character 2 is not",
		"..":                     dotID,
		strings.Repeat("k", 256): "has 256 characters, at most 255 are allowed",
	} {
		t.add(Case{
			Name:   "Idempotency-Key that is no id: " + key,
			Path:   "/v1/transactions",
			Header: http.Header{"Idempotency-Key": {key}},
			Deep:   true,
			Body:   `{` + t.noteEndpoint().validFields + `}`,
			Errors: []Field{{"/id", "the header Idempotency-Key " + message}},
			Detail: "/id: the header Idempotency-Key " + message,
		})
	}
}

const (
	separators = "must not contain the characters U+0000, U+0001 or U+0002"
	badTag     = "must not contain ||, begin or end with a space, or be *: consumers could not subscribe to it"
	badKey     = "must not be empty or contain spaces: RocketMQ separates keys with them"
	noBody     = "body or body_base64 is required and must not be empty: RocketMQ has no empty messages"
)

// labels adds invalid tags, keys and properties, for messages with and without
// a transaction.
func (t *table) labels() {
	for _, at := range []endpoint{
		t.noteEndpoint(),
		{t.messageEndpoint().path, t.messageEndpoint().validFields + `,"body":1`},
	} {
		t.addDeep(at, []mistake{
			{"tag of two", `{%s,"tag":"a||b"}`, "/tag", badTag},
			{"tag of all", `{%s,"tag":"*"}`, "/tag", badTag},
			{"tag with a space before it", `{%s,"tag":" a"}`, "/tag", badTag},
			{"tag with a space after it", `{%s,"tag":"a "}`, "/tag", badTag},
			{
				"tag too long",
				`{%s,"tag":"` + strings.Repeat("t", 128) + `"}`,
				"/tag",
				"has 128 bytes, at most 127 are allowed",
			},
			{"tag with a separator", `{%s,"tag":"a\u0001b"}`, "/tag", separators},
			{"key empty", `{%s,"keys":["a",""]}`, "/keys/1", badKey},
			{"key with a space", `{%s,"keys":["a b"]}`, "/keys/0", badKey},
			{"key with a tab", `{%s,"keys":["a\tb"]}`, "/keys/0", badKey},
			{"key with a line break", `{%s,"keys":["a","b","\n"]}`, "/keys/2", badKey},
			{"key with a separator", `{%s,"keys":["a\u0002"]}`, "/keys/0", separators},
			{"property without a name", `{%s,"properties":{"":"x"}}`, "/properties/", "a property needs a name"},
			{
				"property empty",
				`{%s,"properties":{"a/b~":""}}`,
				"/properties/a~1b~0",
				"must not be empty: RocketMQ drops properties without a value",
			},
			{"property with a separator", `{%s,"properties":{"a":"\u0002"}}`, "/properties/a", separators},
			{
				"property with a separator in its name",
				`{%s,"properties":{"a\u0001":"b"}}`,
				"/properties/a\x01",
				separators,
			},
		}...)

		for name, why := range map[string]string{
			"KEYS":                "a field of the request sets it",
			"TAGS":                "a field of the request sets it",
			"DELAY":               "a field of the request sets it",
			"SHARDING_KEY":        "this service sets it",
			"TX_ID":               "this service sets it",
			"TX_KIND":             "this service sets it",
			"TX_PARENT":           "this service sets it",
			"traceparent":         "this service sets it",
			"TRAN_MSG":            "RocketMQ's transactions use it",
			"PGROUP":              "RocketMQ's transactions use it",
			"REAL_TOPIC":          "RocketMQ's transactions use it",
			"UNIQ_KEY":            "RocketMQ's clients and consumers use it",
			"WAIT":                "RocketMQ's clients and consumers use it",
			"CLUSTER":             "RocketMQ's brokers use it",
			"TIMER_DELAY_SEC":     "RocketMQ's timer uses it",
			"__STARTDELIVERTIME":  "RocketMQ keeps names that begin with two underscores for itself",
			"_SYS_MSG_PRIORITY_":  "RocketMQ keeps names that begin with _SYS_ for itself",
			"INNER_MULTI_QUEUE_X": "RocketMQ's batches and light queues use it",
		} {
			t.addDeep(at, mistake{
				"property " + name, `{%s,"properties":{"` + name + `":"1"}}`, "/properties/" + name,
				"the name " + name + " is reserved: " + why,
			})
		}
	}
}

// payloads adds payloads that the schema of the shipped kind refuses.
func (t *table) payloads() {
	t.addDeep(endpoint{"/v1/transactions", `"kind":"note","shard_key":"acme"`}, mistake{
		"payload missing", `{%s}`, "/payload", "is required",
	})

	const good = `"customer":"c","currency":"EUR","items":[{"sku":"tea","quantity":2,"amount_minor":450}]`
	for _, p := range []struct{ name, payload, pointer, message string }{
		{"no items", `{"customer":"c","currency":"EUR","items":[]}`, "/payload/items", "must have at least 1 items"},
		{
			"items of another type",
			`{"customer":"c","currency":"EUR","items":1}`,
			"/payload/items",
			"must be of type array, not number",
		},
		{"items missing", `{"customer":"c","currency":"EUR"}`, "/payload/items", "is required"},
		{
			"currency in words",
			`{"customer":"c","currency":"euro","items":[{"sku":"a","quantity":1,"amount_minor":1}]}`,
			"/payload/currency",
			"must match the pattern ^[A-Z]{3}$",
		},
		{
			"customer with NUL",
			`{"customer":"a\u0000b","currency":"EUR","items":[{"sku":"a","quantity":1,"amount_minor":1}]}`,
			"/payload/customer",
			`must match the pattern ^[^\x00]*$`,
		},
		{
			"half a piece",
			`{"customer":"c","currency":"EUR","items":[{"sku":"a","quantity":1.5,"amount_minor":1}]}`,
			"/payload/items/0/quantity",
			"must be of type integer, not number",
		},
		{
			"more than a bigint",
			`{"customer":"c","currency":"EUR","items":[{"sku":"a","quantity":1,"amount_minor":9223372036854775808}]}`,
			"/payload/items/0/amount_minor",
			"must be at most 9223372036854775807",
		},
		{
			"less than nothing",
			`{"customer":"c","currency":"EUR","items":[{"sku":"a","quantity":1,"amount_minor":-1}]}`,
			"/payload/items/0/amount_minor",
			"must be at least 0",
		},
		{"a string", `"order"`, "/payload", "must be of type object, not string"},
		{"null", `null`, "/payload", "must be of type object, not null"},
		{
			"reference a number",
			`{` + good + `,"reference":1}`,
			"/payload/reference",
			"must be of type null or string, not number",
		},
	} {
		t.addDeep(endpoint{"/v1/orders", `"shard_key":"acme"`}, mistake{
			"payload " + p.name, `{%s,"payload":` + p.payload + `}`, p.pointer, p.message,
		})
	}
}

// sizes adds requests that are too large for the service or the broker.
func (t *table) sizes() {
	large := strings.Repeat("x", 4<<20)
	tooLarge := func(name, path, body, detail string, deep bool) {
		t.add(Case{
			Name:   name,
			Path:   path,
			Body:   body,
			Status: http.StatusRequestEntityTooLarge,
			Code:   "payload_too_large",
			Detail: detail,
			Deep:   deep,
		})
	}

	for _, at := range []endpoint{t.orderEndpoint(), t.noteEndpoint(), t.messageEndpoint(), t.previewEndpoint()} {
		tooLarge(at.path+" body of more than 5 MiB", at.path, `{`+at.validFields+`,"x":"`+large+large+`"}`,
			"the body is larger than 5242880 bytes", false)
	}

	tooLarge("payload of more than 4 MiB",
		"/v1/transactions", `{"kind":"note","id":"i","shard_key":"k","payload":"`+large+`"}`,
		"payload and properties have 4194308 bytes, the broker accepts 4194304", true)

	long := strings.Repeat("x", 32<<10)
	const together = " together, at most 30719 are allowed"
	t.addDeep(t.noteEndpoint(), []mistake{
		{
			"properties too large",
			`{%s,"id":"i","properties":{"a":"` + long + `"}}`,
			"/properties",
			"properties, keys, tag, id and shard key have 32776 bytes" + together,
		},
		{
			"keys too large",
			`{%s,"id":"i","keys":["` + long + `"]}`,
			"/keys",
			"properties, keys, tag, id and shard key have 32774 bytes" + together,
		},
	}...)

	t.addDeep(endpoint{t.messageEndpoint().path, t.messageEndpoint().validFields}, []mistake{
		{
			"properties too large",
			`{%s,"body":1,"properties":{"a":"` + long + `"}}`,
			"/properties",
			"properties, keys, tag and shard key have 32775 bytes" + together,
		},
		{
			"keys of a batch too large",
			`{%s,"batch":[{"body":1},{"body":1,"keys":["` + long + `"]}]}`,
			"/batch/1/keys",
			"properties, keys, tag and shard key have 32773 bytes" + together,
		},
	}...)
}
