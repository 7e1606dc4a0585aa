package config

import (
	"io/fs"
	"path"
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
	defaultExpiresAfter  = 12 * time.Hour // only with a check_url
	defaultCheckInterval = 30 * time.Second
)

// minResultLimit is the smallest limit for results that a kind can set, in bytes.
const minResultLimit = 1 << 10

// kindReader reads kinds.
type kindReader struct {
	*reader
	selectors  *selectorReader
	locals     localReader
	dir        fs.FS             // where the schemas are
	kindByPath map[string]string // the kind that uses each URL path
	topicRefs  []entry           // the topics that kinds name
	read       []kindFields      // the kinds, in the order of the file
	isEmpty    bool              // the file says that it has no kinds
}

// kindFields has the fields of a kind whose defaults depend on other parts of
// the file. A field is nil if the kind does not have it.
type kindFields struct {
	entry
	ordered, fixedTag *field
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
	var batch, body, timeout, messages field
	own := kindFields{entry: e}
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
			own.ordered = &f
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
			own.fixedTag = &f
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

	if kind.Body == txn.BodyResult && kind.Local.neverHasResult() {
		r.addProblem(body, "result needs a last statement that returns a row and is not a check, "+
			"such as an insert with returning")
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

	r.read = append(r.read, own)

	for _, name := range []string{"topic", "local"} {
		if !seen[name] {
			r.addKeyProblem(e, "%s is required", name)
		}
	}

	return kind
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
