package postgres_test

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// built names the declarations that may put SQL together, because its text
// depends on input. The tests of their packages run it.
var built = []string{
	// The filter of a list.
	"rows.list",
	// A kind's columns and statements.
	"rows.text", "task.checkOf", "task.within", "task.lastOf", "task.Into", "task.json",
	// Timeouts.
	"localtx.takeLineBefore", "localtx.timeoutOf", "localtx.lockTimeout", "rows.putFence",
	// The settings of a session.
	"localtx.begin", "localtx.beginSteps", "residue.inspect", "residue.statements", "residue.clean",
	"localtx.queueCheckedBegin",
}

// rules are the conditions that several statements repeat. A statement that
// contains the key has to contain the whole rule, so that the copies cannot
// drift apart.
var rules = map[string]string{
	"p.exceptions": `t.created_at >= p.visible_before
		AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))`,
}

var (
	statementStart = regexp.MustCompile(
		`^\s*(SELECT|WITH|INSERT|UPDATE|DELETE|SET|BEGIN|LOCK|VACUUM|LISTEN|UNLISTEN|NOTIFY|RESET|CLOSE|DISCARD)\s`)
	sqlWord    = regexp.MustCompile(`\b(SELECT|FROM|WHERE|RETURNING|ORDER BY|VALUES|AND|OR)\s|\(\w+\) AS `)
	formatVerb = regexp.MustCompile(`\B%(\[\d\])?[sdvq]`)
)

// TestStatementsAreWhole finds the SQL in the source of the adapters, and
// prepares each statement against the migrated schema.
func TestStatementsAreWhole(t *testing.T) {
	t.Parallel()
	conn, err := pgtest.New(t).Side.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()

	prepared := 0
	used := make(map[string]bool)
	for _, s := range findSQL(t, ".", "../localtx") {
		for key, rule := range rules {
			if strings.Contains(s.text, key) {
				used[key] = true
				if !strings.Contains(oneLine(s.text), oneLine(rule)) {
					t.Errorf("%s: %s has %q, but not the whole rule %s", s.at, s.owner, key, rule)
				}
			}
		}

		switch {
		case slices.Contains(built, s.owner):
			used[s.owner] = true
		case s.joined || !statementStart.MatchString(s.text) || formatVerb.MatchString(s.text):
			t.Errorf("%s: %s has a fragment of SQL, want a whole statement: %.60q", s.at, s.owner, s.text)
		default:
			// It numbers the named parameters, and cannot fail.
			text, _, _ := pgx.NamedArgs{}.RewriteQuery(t.Context(), nil, s.text, nil)
			for statement := range strings.SplitSeq(strings.ReplaceAll(text, ";\n", "; "), "; ") {
				if _, err := conn.Conn().PgConn().Prepare(t.Context(), "", statement, nil); err != nil {
					t.Errorf("%s: preparing %s: %v", s.at, s.owner, err)
				}
				prepared++
			}
		}
	}

	for _, name := range slices.AppendSeq(slices.Clone(built), maps.Keys(rules)) {
		if !used[name] {
			t.Errorf("no SQL was found for %q", name)
		}
	}
	t.Logf("prepared %d statements", prepared)
}

func oneLine(sql string) string { return strings.Join(strings.Fields(sql), " ") }

// foundSQL is a string literal with SQL, or a constant with SQL that is joined
// to another string.
type foundSQL struct {
	at     token.Position
	owner  string // the package, and the top-level function, constant or variable
	text   string
	joined bool // it is an operand of + or +=
}

// findSQL returns the SQL in the product's files below the folders. It skips
// package sqltext, which reads the SQL of users.
func findSQL(t *testing.T, folders ...string) (found []foundSQL) {
	t.Helper()

	files := token.NewFileSet()
	owners := make(map[ast.Node]string)
	constants := make(map[string]string)
	for _, folder := range folders {
		err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
			isProduct := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
			if err != nil || !isProduct || strings.Contains(path, "sqltext") {
				return err
			}

			file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			ast.Inspect(file, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.FuncDecl:
					owners[n] = file.Name.Name + "." + n.Name.Name
				case *ast.ValueSpec:
					owners[n] = file.Name.Name + "." + n.Names[0].Name
					if len(n.Values) > 0 {
						constants[owners[n]] = sqlOf(n.Values[0])
					}
				default:
					return true
				}
				return false
			})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	for declaration, owner := range owners {
		pkg, _, _ := strings.Cut(owner, ".")
		ast.PreorderStack(declaration, nil, func(n ast.Node, parents []ast.Node) bool {
			text := sqlOf(n)
			joined := len(parents) > 0 && joins(parents[len(parents)-1])
			if e, ok := n.(ast.Expr); ok && joined && text == "" {
				name := types.ExprString(e)
				text = cmp.Or(constants[pkg+"."+name], constants[name])
			}

			if text != "" {
				found = append(found, foundSQL{files.Position(n.Pos()), owner, text, joined})
			}
			return true
		})
	}

	return found
}

// sqlOf returns the text of a string literal that looks like SQL, or else "".
func sqlOf(n ast.Node) string {
	if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		if text, _ := strconv.Unquote(literal.Value); statementStart.MatchString(text) || sqlWord.MatchString(text) {
			return text
		}
	}
	return ""
}

func joins(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		return n.Op == token.ADD
	case *ast.AssignStmt:
		return n.Tok == token.ADD_ASSIGN
	}
	return false
}

var (
	changeStart = regexp.MustCompile(`\b(UPDATE|DELETE FROM) (txsvc\.|%s)`)
	clauseToken = regexp.MustCompile(`[();]|\bWHERE\b`)
	sqlNoise    = regexp.MustCompile(`--.*|'[^'\n]*'`)
)

// The extension safeupdate refuses each UPDATE and DELETE without WHERE.
func TestChangesHaveConditions(t *testing.T) {
	t.Parallel()

	texts := make(map[string]string)
	for _, s := range findSQL(t, ".", "../localtx", "../../migrations") {
		texts[s.owner] += s.text + ";"
	}

	paths, _ := filepath.Glob("../../migrations/*/0*.sql") // the pattern is valid
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		texts[path] = string(text)
	}

	for place, text := range texts {
		text = sqlNoise.ReplaceAllString(text, "")
		for _, at := range changeStart.FindAllStringIndex(text, -1) {
			if !hasCondition(text[at[0]:]) {
				t.Errorf("%s: got %.60q, want a WHERE", place, text[at[0]:])
			}
		}
	}
}

// hasCondition reports whether the first statement has a WHERE outside its subqueries.
func hasCondition(sql string) bool {
	depth := 0
	for _, word := range clauseToken.FindAllString(sql, -1) {
		switch {
		case word == "(":
			depth++
		case depth == 0:
			return word == "WHERE"
		case word == ")":
			depth--
		}
	}

	return false
}
