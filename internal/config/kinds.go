package config

import (
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/payload"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// Limits of a kind's immunity. More than an hour before the first check-back is
// probably a typing error.
const (
	minImmunity = time.Second
	maxImmunity = time.Hour
)

// Defaults for external kinds.
const (
	defaultExpiresAfter  = 12 * time.Hour
	defaultCheckInterval = 30 * time.Second
)

// minResultLimit is the smallest limit for results that a kind can set, in bytes.
const minResultLimit = 1 << 10

// kindReader reads kinds.
type kindReader struct {
	*reader
	selectors           *selectorReader
	locals              localReader
	dir                 fs.FS             // where the schemas are
	kindByPath          map[string]string // the kind that uses each URL path
	topicRefs           []entry           // the topics that kinds name
	orderedKinds        []entry           // the ordered kinds, with the field that makes them ordered
	isEmpty             bool              // the file says that it has no kinds
	implicitlyUnordered []entry           // the kinds that do not have the field ordered
}

func (r *kindReader) readKinds(f field, file *File) {
	entries, ok := r.entries(f)
	r.isEmpty = ok && len(entries) == 0

	for _, e := range entries {
		if mistake := checkKindName(e.name); mistake != "" {
			r.addKeyProblem(e, "%s", mistake)
		}

		file.Kinds[e.name] = r.kind(e)
		file.Source[e.path] = e.node.String()
	}
}

func (r *kindReader) kind(e entry) Kind {
	timing := failpoint.Tune(txn.DefaultTiming())
	kind := Kind{Kind: txn.Kind{Name: e.name, Timeout: timing.LocalTimeout, Options: txn.DefaultOptions()}}

	entries, ok := r.entries(e.field)
	if !ok {
		return kind
	}

	// These fields are kept for the checks that involve several of them.
	var batch, body, timeout, messages, fixedTag field
	seen := r.readFields(entries, map[string]func(field){
		"path": func(f field) {
			kind.Path = r.endpoint(f, e.name)
			kind.PathPlace = placeOf(f)
		},
		"topic":    func(f field) { kind.Topic = r.readTopic(f) },
		"tag":      func(f field) { kind.Tag = r.checkedString(f, checkTag) },
		"schema":   func(f field) { r.readSchema(f, &kind) },
		"local":    func(f field) { kind.Local = r.locals.local(f, &kind) },
		"selector": func(f field) { kind.Selector = r.selectors.selector(f) },
		"ordered": func(f field) {
			kind.Ordered = r.bool(f)
			if kind.Ordered {
				r.orderedKinds = append(r.orderedKinds, entry{name: e.name, field: f})
			}
		},
		"delivery": func(f field) { kind.Via = oneOf(r.reader, f, txn.ViaHalf, txn.ViaOutbox) },
		"fallback": func(f field) { kind.Fallback = oneOf(r.reader, f, txn.FallbackReject, txn.FallbackOutbox) },
		"immunity": func(f field) { kind.Immunity = r.duration(f, minImmunity, maxImmunity, time.Second) },
		"timeout": func(f field) {
			kind.Timeout = r.duration(f, txn.MinLocalTimeout, txn.MaxLocalTimeout, time.Millisecond)
			timeout = f
		},
		"body": func(f field) {
			kind.Body = oneOf(r.reader, f, txn.BodyPayload, txn.BodyResult)
			body = f
		},
		"batch": func(f field) {
			kind.Batch = r.bool(f)
			batch = f
		},
		"fixed_tag": func(f field) {
			kind.FixedTag = r.bool(f)
			fixedTag = f
		},
		"keep_body":    func(f field) { kind.RetainBody = r.bool(f) },
		"result_limit": func(f field) { kind.ResultLimit = r.size(f, minResultLimit, txn.MaxResultLimit) },
		"messages": func(f field) {
			kind.Messages = r.messages(f)
			messages = f
		},
	})

	if kind.Body == txn.BodyResult && kind.Via != txn.ViaOutbox {
		r.addProblem(body, "result needs delivery: outbox; a half message is stored before there is a result")
	}

	if kind.Local.External != nil {
		if seen["timeout"] {
			r.addProblem(timeout, "has no meaning with local.external: its local transaction is bounded by "+
				"expires_after")
		}
		if kind.Batch {
			r.addProblem(batch, "has no meaning with local.external: its participant runs the local transaction")
		}
		if seen["messages"] {
			r.addProblem(messages, "is not for local.external: its participant commits in a database of its own, "+
				"and publishes further messages there")
		}
	}

	if kind.FixedTag {
		r.checkFixedTags(fixedTag, kind.Messages)
	}

	if !seen["ordered"] {
		r.implicitlyUnordered = append(r.implicitlyUnordered, e)
	}

	for _, name := range []string{"topic", "local"} {
		if !seen[name] {
			r.addKeyProblem(e, "%s is required", name)
		}
	}

	return kind
}

// checkFixedTags refuses further messages that take their tag from the request,
// because a client could choose a tag through them in spite of fixed_tag.
func (r *kindReader) checkFixedTags(f field, rules []txn.MessageRule) {
	for i, rule := range rules {
		source := rule.Tag
		if strings.HasPrefix(source, "/item") {
			source = rule.Each
		}

		if strings.HasPrefix(source, "/payload") || source == "/shard_key" {
			r.addProblem(f, "requests choose the tag of messages[%d]; give it a text, or a pointer into /result", i)
		}
	}
}

// readTopic reads the name of a kind's topic. checkTopicsDeclared later checks the
// valid ones.
func (r *kindReader) readTopic(f field) string {
	before := len(r.problems)
	name := r.checkedString(f, txn.CheckTopic)
	if len(r.problems) == before {
		r.topicRefs = append(r.topicRefs, entry{name: name, field: f})
	}

	return name
}

func (r *kindReader) endpoint(f field, kind string) string {
	endpoint := r.checkedString(f, checkPath)
	if owner, taken := r.kindByPath[endpoint]; taken && endpoint != "" {
		r.addProblem(f, "is the path of the kind %s already", owner)
	}

	r.kindByPath[endpoint] = kind
	return endpoint
}

func (r *kindReader) readSchema(f field, kind *Kind) {
	name := r.string(f)
	if name == "" {
		return
	}

	schema, err := payload.Compile(r.dir, path.Clean(name))
	if err != nil {
		r.addProblem(f, "%v", err)
		return
	}

	kind.Schema = schema
}
