package rows_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// Values that all rows of a kind share are literals in a statement with a result, and
// parameters otherwise. They may contain any character, whether
// standard_conforming_strings is on or off.
func TestInsertLiterals(t *testing.T) {
	t.Parallel()
	checkSharedValues(t, pgtest.Statements())
	checkSharedValues(t, pgtest.SQL(t, `select @id as n`))
}

func checkSharedValues(t *testing.T, program task.Program) {
	t.Helper()
	const odd = `it's \' or \\'' $1 -- ` + "\n" + `E'é`
	e := pgtest.New(t, pgtest.WithProgram(odd, program))

	for _, conforming := range []string{"on", "off"} {
		e.Exec(`DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET standard_conforming_strings TO ` + conforming +
			`', current_database()); END $$`)
		s := e.NewReplicaStore(pgtest.WithProgram(odd, program))
		s.StartTracking(t)

		for _, extras := range []bool{false, true} {
			for _, tracked := range []bool{false, true} {
				id := "tx-" + conforming + map[bool]string{true: "-extras"}[extras] +
					map[bool]string{true: "-tracked"}[tracked]
				a := pgtest.Attempt(odd, id, `{}`)
				a.Kind.Tag = odd
				a.Request.Tag = odd
				if !extras {
					a.Request.Keys = nil
					a.Request.Properties = nil
					a.Request.Traceparent = ""
				}
				if tracked {
					a = s.BeginTracked(t, a)
				}

				o := s.Run(t.Context(), a)
				pgtest.WantKind(t, o, txn.OutcomeCommitted)
				got := e.Find(id)
				hasLiterals := got.Kind == odd && got.Topic == "topic-"+odd && got.Tag == odd
				if !hasLiterals || len(got.Keys) != len(a.Request.Keys) {
					t.Errorf("%s: got kind %q, topic %q, tag %q, keys %q", id, got.Kind, got.Topic, got.Tag, got.Keys)
				}

				if n := e.Count(`txsvc.transactions WHERE id = $1 AND delivery = $2 AND (lease_until IS NULL) = $3`,
					id, map[bool]string{true: "tracked", false: "pending"}[tracked], tracked); n != 1 {
					t.Errorf("%s: the row is not as its process believes", id)
				}
			}
		}
	}
}

// A session prepares the row's own statement once, however many kinds there are.
func TestKindsShareTheInsert(t *testing.T) {
	t.Parallel()

	texts := make(map[string]bool)
	for _, kind := range []string{"a", "b", "c"} {
		insert, err := rows.InsertOf(pgtest.Attempt(kind, "id", `{}`), nil, true, 0)
		if err != nil {
			t.Fatal(err)
		}

		sql, _ := insert.Statement(nil)
		texts[sql] = true
	}

	if len(texts) != 1 {
		t.Errorf("got %d statements for three kinds, want 1", len(texts))
	}
}
