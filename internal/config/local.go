package config

import (
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/txn"
)

// localTypes are the three types of local transactions. A kind has exactly one.
var localTypes = []string{"handler", "sql", "external"}

// localReader reads the local transactions of kinds.
type localReader struct {
	*reader
	keyHolders []entry // the external kinds with hold_key: true, with that field
}

// local reads the local transaction: its type, and the options of SQL.
func (r *localReader) local(f field, kind *Kind) Local {
	var local Local
	entries, ok := r.entries(f)
	if !ok {
		return local
	}

	seen := r.readFields(entries, map[string]func(field){
		"handler": func(f field) {
			local.Handler = r.string(f)
			local.Place = placeOf(f)
		},
		"sql":      func(f field) { r.sql(f, &local) },
		"external": func(f field) { local.External = r.external(f, kind) },
		"isolation": func(f field) {
			local.Isolation = oneOf(r.reader, f, "read committed", "repeatable read", "serializable")
		},
		"lock_timeout": func(f field) {
			local.LockTimeout = r.duration(f, time.Millisecond, txn.MaxLocalTimeout, time.Millisecond)
		},
		"errors":       func(f field) { local.ErrorAnswers = r.answers(f) },
		"public_hints": func(f field) { local.PublicHints = r.bool(f) },
	})

	chosen := 0
	for _, e := range entries {
		switch {
		case slices.Contains(localTypes, e.name):
			chosen++
		case seen[e.name] && !seen["sql"]:
			r.addKeyProblem(e, "is for sql only; a handler decides this in Go")
		}
	}

	// An unknown field may be a misspelt type, and is reported already.
	allKnown := len(seen) == len(entries)
	if chosen > 1 || (chosen == 0 && allKnown) {
		r.addProblem(f, "must have exactly one of %s", strings.Join(localTypes, ", "))
	}

	return local
}

// answers reads how the kind answers errors of PostgreSQL, by SQLSTATE or class.
func (r *localReader) answers(f field) map[string]sqlstate.Answer {
	entries, ok := r.entries(f)
	if ok && len(entries) == 0 {
		r.addProblem(f, "must not be empty")
	}

	answers := make(map[string]sqlstate.Answer)
	for _, e := range entries {
		if mistake := sqlstate.CheckState(e.name); mistake != "" {
			r.addKeyProblem(e, "%s", mistake)
			continue
		}

		answers[e.name] = oneOf(r.reader, e.field,
			sqlstate.AnswerReject, sqlstate.AnswerNotNow, sqlstate.AnswerRetry, sqlstate.AnswerFail)
	}

	return answers
}

// external reads the options of a local transaction in another service.
func (r *localReader) external(f field, kind *Kind) *External {
	var e External
	entries, ok := r.entries(f)
	if !ok {
		return &e
	}

	kind.External = txn.External{
		CheckAfter:    defaultCheckInterval,
		CheckInterval: defaultCheckInterval,
	}

	var checkAfter, checkEvery field
	seen := r.readFields(entries, map[string]func(field){
		"hold_key": func(f field) {
			kind.External.HoldsKey = r.bool(f)
			if kind.External.HoldsKey {
				r.keyHolders = append(r.keyHolders, entry{name: kind.Name, field: f})
			}
		},
		"check_url": func(f field) {
			e.CheckURL = r.string(f)
			e.URLPlace = placeOf(f)
		},
		"secret": func(f field) { r.secret(f, &e) },
		"expires_after": func(f field) {
			kind.External.ExpiresAfter = r.duration(f, txn.MinExpiresAfter, txn.MaxExpiresAfter, time.Millisecond)
		},
		"check_after": func(f field) {
			kind.External.CheckAfter = r.duration(f, txn.MinCheckAfter, txn.MaxCheckAfter, time.Millisecond)
			checkAfter = f
		},
		"check_every": func(f field) {
			kind.External.CheckInterval = r.duration(f, txn.MinCheckAfter, txn.MaxCheckAfter, time.Millisecond)
			checkEvery = f
		},
	})

	kind.External.Checked = seen["check_url"]
	if seen["check_url"] && !seen["expires_after"] {
		kind.External.ExpiresAfter = defaultExpiresAfter
	}

	if seen["check_url"] && !seen["secret"] {
		r.addProblem(f, "secret is required with check_url: questions are signed")
	}
	if !seen["check_url"] {
		needCheckURL := map[string]field{"secret": f, "check_after": checkAfter, "check_every": checkEvery}
		for name, f := range needCheckURL {
			if seen[name] {
				r.addProblem(f, "%s needs check_url; without it, the service cannot ask the participant", name)
			}
		}
	}

	return &e
}

// secret reads which environment variable or file has the secrets that sign
// questions to a participant. The configuration must not contain the secrets
// themselves, because many people read, copy and commit it.
func (r *localReader) secret(f field, e *External) {
	e.Place = placeOf(f)

	if _, isMapping := f.asMapping(); !isMapping {
		r.addProblem(f, "must be {env: NAME} or {file: PATH}; do not write the secret itself in this file")
		return
	}

	entries, _ := r.entries(f)
	r.readFields(entries, map[string]func(field){
		"env":  func(f field) { e.SecretEnv = r.checkedString(f, checkVariable) },
		"file": func(f field) { e.SecretFile = r.string(f) },
	})

	if len(entries) != 1 {
		r.addProblem(f, "must have exactly one of env, file")
	}
}
