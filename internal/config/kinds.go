package config

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/payload"
	"github.com/txsvc/txsvc/internal/util/nearest"
)

// Limits of a kind's immunity. More than an hour before the first check-back is probably a typing error.
const (
	minImmunity = time.Second
	maxImmunity = time.Hour
)

// Defaults for external kinds.
const (
	defaultExpires = 12 * time.Hour
	defaultCheck   = 30 * time.Second
)

// minResult is the smallest limit for results that a kind can set, in bytes.
const minResult = 1 << 10

// file reads the whole file. Selectors come last, because the topics may come after the kinds.
func (r *reader) file() *File {
	root := r.document()
	if root == nil {
		return nil
	}
	file := &File{Kinds: make(map[string]Kind), Topics: make(map[string]Topic), Source: make(map[string]string)}
	top := field{node: root}
	entries, ok := r.entries(top)
	if !ok {
		return nil
	}
	declared := false
	seen := r.fields(withoutOwn(entries), map[string]func(field){
		"kinds":  func(f field) { r.kinds(f, file) },
		"topics": func(f field) { declared = r.topics(f, file) },
	})
	if !seen["kinds"] && len(file.Topics) == 0 { // with topics and no kinds, the service still sends messages that are published in SQL
		r.problem(top, "kinds is required")
	}
	if declared {
		r.checkDeclared(file)
	}
	file.settleSelectors()
	r.checkOrder(file)
	return file
}

// checkDeclared checks that all topics of kinds are declared, if the file declares any. A topic that only a kind names
// would have the default selector, and its name may be misspelt.
func (r *reader) checkDeclared(file *File) {
	declared := slices.Sorted(maps.Keys(file.Topics))
	for _, e := range r.named {
		if slices.Contains(declared, e.name) {
			continue
		}
		meant := ""
		if name, ok := nearest.Name(e.name, declared); ok {
			meant = "; " + name + " is"
		}
		r.problem(e.field, "the topic %s is not declared in topics%s", e.name, meant)
	}
}

func (r *reader) kinds(f field, file *File) {
	entries, ok := r.entries(f)
	if ok && len(entries) == 0 {
		r.problem(f, "at least one kind is needed")
	}
	for _, e := range entries {
		if wrong := checkKindName(e.name); wrong != "" {
			r.keyProblem(e, "%s", wrong)
		}
		file.Kinds[e.name], file.Source[e.path] = r.kind(e), e.node.String()
	}
}

func (r *reader) kind(e entry) Kind {
	kind := Kind{Kind: txn.Kind{Name: e.name, Timeout: txn.LocalDefault, Options: txn.DefaultOptions()}}
	entries, ok := r.entries(e.field)
	if !ok {
		return kind
	}
	var body, timeout, messages field
	seen := r.fields(entries, map[string]func(field){
		"path":     func(f field) { kind.Path = r.endpoint(f, e.name) },
		"topic":    func(f field) { kind.Topic = r.topicOf(f) },
		"tag":      func(f field) { kind.Tag = r.checked(f, checkTag) },
		"schema":   func(f field) { r.schema(f, &kind) },
		"local":    func(f field) { kind.Local = r.local(f, &kind) },
		"selector": func(f field) { kind.Selector = r.selector(f) },
		"ordered": func(f field) {
			if kind.Ordered = r.bool(f); kind.Ordered {
				r.ordered = append(r.ordered, entry{name: e.name, field: f})
			}
		},
		"delivery": func(f field) { kind.Via = choice(r, f, txn.ViaHalf, txn.ViaOutbox) },
		"fallback": func(f field) { kind.Fallback = choice(r, f, txn.FallbackReject, txn.FallbackOutbox) },
		"immunity": func(f field) { kind.Immunity = r.duration(f, minImmunity, maxImmunity, time.Second) },
		"timeout": func(f field) {
			kind.Timeout, timeout = r.duration(f, txn.LocalLeast, txn.LocalMost, time.Millisecond), f
		},
		"body":         func(f field) { kind.Body, body = choice(r, f, txn.BodyPayload, txn.BodyResult), f },
		"keep_body":    func(f field) { kind.RetainBody = r.bool(f) },
		"result_limit": func(f field) { kind.ResultLimit = r.size(f, minResult, txn.MaxResultLimit) },
		"messages":     func(f field) { kind.Messages, messages = r.messages(f), f },
	})
	if kind.Body == txn.BodyResult && kind.Via != txn.ViaOutbox {
		r.problem(body, "result needs delivery: outbox; a half message is stored before there is a result")
	}
	if kind.Local.External != nil && seen["timeout"] {
		r.problem(timeout, "has no meaning with local.external: its local transaction is bounded by expires_after")
	}
	if kind.Local.External != nil && seen["messages"] {
		r.problem(messages, "is not for local.external: its participant commits in a database of its own, and publishes further messages there")
	}
	for _, name := range []string{"topic", "local"} {
		if !seen[name] {
			r.keyProblem(e, "%s is required", name)
		}
	}
	return kind
}

// topicOf reads the name of a kind's topic. checkDeclared later checks the valid ones.
func (r *reader) topicOf(f field) string {
	before := len(r.problems)
	name := r.checked(f, txn.CheckTopic)
	if len(r.problems) == before {
		r.named = append(r.named, entry{name: name, field: f})
	}
	return name
}

func (r *reader) endpoint(f field, kind string) string {
	endpoint := r.checked(f, checkPath)
	if owner, taken := r.paths[endpoint]; taken && endpoint != "" {
		r.problem(f, "is the path of the kind %s already", owner)
	}
	r.paths[endpoint] = kind
	return endpoint
}

func (r *reader) schema(f field, kind *Kind) {
	name := r.string(f)
	if name == "" {
		return
	}
	schema, err := payload.Compile(r.dir, path.Clean(name))
	if err != nil {
		r.problem(f, "%v", err)
		return
	}
	kind.Schema = schema
}

// sorts are the three sorts of local transactions. A kind has exactly one.
var sorts = []string{"handler", "sql", "external"}

// local reads the local transaction: its sort, and the options of SQL.
func (r *reader) local(f field, kind *Kind) Local {
	var local Local
	entries, ok := r.entries(f)
	if !ok {
		return local
	}
	seen := r.fields(entries, map[string]func(field){
		"handler": func(f field) {
			local.Handler, local.Place = r.string(f), placeOf(f)
		},
		"sql":          func(f field) { r.sql(f, &local) },
		"external":     func(f field) { local.External = r.external(f, kind) },
		"isolation":    func(f field) { local.Isolation = choice(r, f, "read committed", "repeatable read", "serializable") },
		"lock_timeout": func(f field) { local.LockTimeout = r.duration(f, time.Millisecond, txn.LocalMost, time.Millisecond) },
		"errors":       func(f field) { local.Answers = r.answers(f) },
		"public_hints": func(f field) { local.PublicHints = r.bool(f) },
	})
	chosen := 0
	for _, e := range entries {
		switch {
		case slices.Contains(sorts, e.name):
			chosen++
		case seen[e.name] && !seen["sql"]:
			r.keyProblem(e, "is for sql only; a handler decides this in Go")
		}
	}
	if chosen > 1 || chosen == 0 && len(seen) == len(entries) {
		r.problem(f, "must have exactly one of %s", strings.Join(sorts, ", "))
	}
	return local
}

// answers reads how the kind answers errors of PostgreSQL, by SQLSTATE or class.
func (r *reader) answers(f field) map[string]sqlstate.Answer {
	entries, ok := r.entries(f)
	if ok && len(entries) == 0 {
		r.problem(f, "must not be empty")
	}
	answers := make(map[string]sqlstate.Answer)
	for _, e := range entries {
		if wrong := sqlstate.CheckState(e.name); wrong != "" {
			r.keyProblem(e, "%s", wrong)
			continue
		}
		answers[e.name] = choice(r, e.field, sqlstate.AnswerReject, sqlstate.AnswerNotNow, sqlstate.AnswerRetry, sqlstate.AnswerFail)
	}
	return answers
}

// external reads the options of a local transaction in another service.
func (r *reader) external(f field, kind *Kind) *External {
	var e External
	entries, ok := r.entries(f)
	if !ok {
		return &e
	}
	kind.External = txn.External{ExpiresAfter: defaultExpires, CheckAfter: defaultCheck, CheckEvery: defaultCheck}
	var after, every field
	holds := func(f field) {
		if kind.External.HoldsKey = r.bool(f); kind.External.HoldsKey {
			r.holding = append(r.holding, entry{name: kind.Name, field: f})
		}
	}
	seen := r.fields(entries, map[string]func(field){
		"hold_key":  holds,
		"check_url": func(f field) { e.CheckURL, e.URLPlace = r.string(f), placeOf(f) },
		"secret":    func(f field) { r.secret(f, &e) },
		"expires_after": func(f field) {
			kind.External.ExpiresAfter = r.duration(f, txn.LeastExpiresAfter, txn.MostExpiresAfter, time.Millisecond)
		},
		"check_after": func(f field) {
			kind.External.CheckAfter, after = r.duration(f, txn.LeastCheckAfter, txn.MostCheckAfter, time.Millisecond), f
		},
		"check_every": func(f field) {
			kind.External.CheckEvery, every = r.duration(f, txn.LeastCheckAfter, txn.MostCheckAfter, time.Millisecond), f
		},
	})
	kind.External.Checked = seen["check_url"]
	if seen["check_url"] && !seen["secret"] {
		r.problem(f, "secret is required with check_url: questions are signed")
	}
	if !seen["check_url"] {
		for name, f := range map[string]field{"secret": {f.path, f.node}, "check_after": after, "check_every": every} {
			if seen[name] {
				r.problem(f, "%s needs check_url: nobody is asked without it", name)
			}
		}
	}
	return &e
}

// secret reads which environment variable or file has the secrets that sign questions to a participant. The configuration must
// not contain the secrets themselves, because many people read, copy and commit it.
func (r *reader) secret(f field, e *External) {
	e.Place = placeOf(f)
	if _, isMapping := f.mapping(); !isMapping {
		r.problem(f, "must be {env: NAME} or {file: PATH}; a secret has no place in this file")
		return
	}
	entries, _ := r.entries(f)
	r.fields(entries, map[string]func(field){
		"env":  func(f field) { e.SecretEnv = r.checked(f, checkVariable) },
		"file": func(f field) { e.SecretFile = r.string(f) },
	})
	if len(entries) != 1 {
		r.problem(f, "must have exactly one of env, file")
	}
}

func placeOf(f field) Place {
	line, column := position(f.node)
	return Place{line, column, f.path}
}

// sql reads one text, or a list of texts and checks. Each text may have several statements.
func (r *reader) sql(f field, local *Local) {
	s := sqlReader{reader: r, local: local}
	local.PlaceInSQL = func(statement, character int) Place { return s.places[statement](character) }
	list, ok := f.node.(*ast.SequenceNode)
	if !ok {
		s.statements(f)
	} else {
		if len(list.Values) == 0 {
			r.problem(f, "must not be empty")
		}
		for i, node := range list.Values {
			item := field{fmt.Sprintf("%s[%d]", f.path, i), node}
			if _, isMapping := item.mapping(); isMapping {
				s.check(item)
			} else {
				s.statements(item)
			}
		}
	}
}

// sqlReader reads the statements of a local transaction.
type sqlReader struct {
	*reader
	local  *Local
	places []func(character int) Place // where the characters of each statement are in the file
}

// statements reads a text with one or more statements.
func (r *sqlReader) statements(f field) {
	text := r.string(f)
	if text == "" {
		return
	}
	if r.misreadSQL(f, text) {
		return
	}
	statements, err := sqltext.Parse(text)
	if err != nil {
		r.sqlProblem(f, text, err)
		return
	}
	r.local.SQL = append(r.local.SQL, statements...)
	for n := range statements {
		r.places = append(r.places, func(character int) Place {
			line, column := sqltext.Locate(text, n, character)
			place, _ := r.placeInSQL(f, text, line, column)
			return place
		})
	}
}

// check reads {check: QUERY, message: TEXT}: a query that has to return a row, and the rejection if it returns none. Like an
// error of RAISE, the rejection is final by default.
func (r *sqlReader) check(f field) {
	entries, ok := r.entries(f)
	if !ok {
		return
	}
	local := r.local
	var refusal txn.Rejection
	before := len(local.SQL)
	seen := r.fields(entries, map[string]func(field){
		"check": func(f field) {
			mistakes := len(r.problems)
			r.statements(f)
			if len(r.problems) > mistakes {
				return
			}
			if len(local.SQL) != before+1 {
				r.problem(f, "must be one statement")
				return
			}
			if _, ok := local.SQL[before].Query(); !ok {
				r.problem(f, "must return rows: a SELECT, or a change with RETURNING")
			}
		},
		"message": func(f field) { refusal.Message = r.checked(f, checkMessage) },
		"final":   func(f field) { refusal.NotNow = !r.bool(f) },
	})
	for _, name := range []string{"check", "message"} {
		if !seen[name] {
			line, column := position(entries[0].key)
			r.add(line, column, f.path, "%s is required: a check is {check: QUERY, message: TEXT}", name)
		}
	}
	if local.Checks == nil {
		local.Checks = make(map[int]txn.Rejection)
	}
	local.Checks[before] = refusal
}

func (r *reader) sqlProblem(f field, text string, err error) {
	if e, ok := errors.AsType[*sqltext.Error](err); ok {
		if place, exact := r.placeInSQL(f, text, e.Line, e.Column); exact {
			r.add(place.Line, place.Column, f.path, "%s", e.Message)
			return
		}
	}
	r.problem(f, "%v", err)
}

// placeInSQL converts a line and column in the SQL to a position in the YAML file. The result is exact in YAML blocks that are
// not folded, and in quoted strings without escapes. Otherwise it is the beginning of the SQL, and exact is false.
func (r *reader) placeInSQL(f field, text string, line, column int) (place Place, exact bool) {
	if block, isBlock := f.node.(*ast.LiteralNode); isBlock {
		number := block.Start.Position.Line + line
		if indent, found := strings.CutSuffix(lineOf(r.text, number), lineOf(text, line)); found && strings.Trim(indent, " ") == "" {
			return Place{number, len(indent) + column, f.path}, true
		}
	}
	number, begin := position(f.node)
	if inFile := lineOf(r.text, number); begin <= len(inFile) && line == 1 {
		inFile = inFile[begin-1:]
		rest := strings.TrimLeft(inFile, `"'`)
		if quotes := len(inFile) - len(rest); quotes <= 1 && strings.HasPrefix(rest, text) {
			return Place{number, begin + quotes + column - 1, f.path}, true
		}
	}
	return Place{number, begin, f.path}, false
}

// lineOf returns the line with this number, counted from 1, without its line break.
func lineOf(text string, number int) string {
	lines := strings.Split(text, "\n")
	if number > len(lines) {
		return ""
	}
	return strings.TrimSuffix(lines[number-1], "\r")
}
