package residue

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/postgres"
)

// codeScan is the result of searching the code in the database. It is safe for
// concurrent use.
type codeScan struct {
	// byWord has the names through which SQL can reach code that leaves residue,
	// such as a table with a trigger. A name counts by its first word, in all schemas.
	byWord     map[string]Residue
	everywhere Residue  // of code that runs without being named, such as a cast
	dblink     string   // SQL that lists the open connections of dblink; empty: it is not installed
	settings   []string // those that a pooled session saves, sorted; see settings.go
	hasFailed  bool     // the other fields come from an earlier scan, if there was one
	isDenied   bool     // it has failed for good, because the role may not read a catalog

	statements sync.Map // caches the Residue of each text, because programs repeat their statements
	cached     atomic.Int32
	missedCode atomic.Bool // a later scan has found more that the statements can leave
}

const maxCachedStatements = 1000

// of returns what a statement can leave, by itself or through stored code.
func (c *codeScan) of(sql string) Residue {
	if known, ok := c.statements.Load(sql); ok {
		return known.(Residue) //nolint:forcetypeassert // the map holds nothing else
	}

	most := max(c.everywhere, leaves(sql))
	for _, word := range words(sql) {
		most = max(most, c.byWord[word])
	}

	if c.cached.Load() < maxCachedStatements {
		c.cached.Add(1)
		c.statements.Store(sql, most)
	}

	return most
}

// exceeds reports whether c allows more residue than a previous scan. If so, earlier
// resets may have missed some.
func (c *codeScan) exceeds(previous *codeScan) bool {
	if previous.hasFailed { // each transaction of a direct session has had a full reset
		return c.dblink != "" && previous.dblink == ""
	}
	if c.hasFailed {
		return previous.everywhere < Any
	}

	return c.findsMore(previous) || c.dblink != "" && previous.dblink == ""
}

// findsMore reports whether any name leads to more residue than in a previous scan.
func (c *codeScan) findsMore(previous *codeScan) bool {
	for word, residue := range c.byWord {
		if residue > max(previous.everywhere, previous.byWord[word]) {
			return true
		}
	}

	return c.everywhere > previous.everywhere
}

// exceedsPooled is exceeds for the sessions of a pooler. Those also serve other
// clients, so new code counts only if a statement of the service can leave residue.
// It passes the previous scan's statements on to c.
func (c *codeScan) exceedsPooled(previous *codeScan) bool {
	mayLeave := previous.cached.Load() >= maxCachedStatements
	for sql := range previous.statements.Range {
		if c.of(sql.(string)) > None { //nolint:forcetypeassert // the map has no other keys
			mayLeave = true
		}
	}

	hasNewSetting := slices.ContainsFunc(c.settings, func(name string) bool {
		_, isKnown := slices.BinarySearch(previous.settings, name)
		return !isKnown
	})

	return mayLeave && (hasNewSetting || c.findsMore(previous))
}

// scanCode finds the code that can leave residue, and all ways to reach it. After an
// error, the scan may still have the settings.
func scanCode(ctx context.Context, db *postgres.DB) (scan *codeScan, err error) {
	scan = &codeScan{byWord: make(map[string]Residue)}

	code := newStoredCode()
	if err := code.readFunctions(ctx, db); err != nil {
		return scan, err
	}
	if db.Pool().IsPooled() {
		if scan.settings, err = code.settings.readable(ctx, db); err != nil {
			return scan, err
		}
	}
	if err := code.readOtherCode(ctx, db); err != nil {
		return scan, err
	}

	for _, residue := range []Residue{Any, State} {
		// The catalogs do not record what the body of a function uses. So each
		// round adds the functions that mention a name from the round before.
		for objects := code.sources[residue]; len(objects) > 0; {
			names, err := namesReaching(ctx, db, objects)
			if err != nil {
				return scan, err
			}

			objects = nil
			for _, word := range scan.add(names, residue) {
				objects = append(objects, code.mentions[word]...)
			}
		}
	}

	scan.dblink, err = postgres.Value[string](ctx, db, selectDblink)
	return scan, err
}

// add records that the names lead to the residue, and returns the words that are new.
func (c *codeScan) add(names []string, residue Residue) (added []string) {
	for _, name := range names {
		parts := words(name)
		switch {
		case len(parts) == 0:
			c.everywhere = max(c.everywhere, residue)
		case c.byWord[parts[0]] < residue:
			c.byWord[parts[0]] = residue
			added = append(added, parts[0])
		}
	}

	return added
}
