package postgres_test

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// built names the declarations that may put SQL together, because its text
// depends on input. The tests of their packages run it.
var built = []string{
	// A kind's columns and statements.
	"rows.text", "rows.WithResult", "task.checkOf", "task.within", "task.text", "task.result", "task.json",
	// Timeouts.
	"localtx.lockKeysBefore", "localtx.timeoutSetting", "localtx.lockTimeout", "rows.putFence",
	// The settings of a session.
	"localtx.begin", "residue.inspect", "residue.rollbackPooled", "residue.clean", "localtx.replaceLastCommit",
	"localtx.queueCheckedBegin", "localtx.parentText", "residue.Save", "sessions.setLocalPath",
}

var (
	statementStart = regexp.MustCompile(
		`^\s*(SELECT|WITH|INSERT|UPDATE|DELETE|SET|BEGIN|LOCK|VACUUM|LISTEN|UNLISTEN|NOTIFY|RESET|CLOSE|DISCARD|COMMIT AND)\s`)
	sqlWord    = regexp.MustCompile(`\b(SELECT|FROM|WHERE|RETURNING|ORDER BY|VALUES|AND|OR)\s|\(\w+\) AS `)
	comment    = regexp.MustCompile(`(--|//) .*`)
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
		switch {
		case slices.Contains(built, s.owner):
			used[s.owner] = true
		case s.joined || !statementStart.MatchString(s.text) || formatVerb.MatchString(s.text):
			t.Errorf("%s: %s has a fragment of SQL, want a whole statement: %.60q", s.at, s.owner, s.text)
		default:
			for statement := range strings.SplitSeq(strings.ReplaceAll(s.text, ";\n", "; "), "; ") {
				if _, err := conn.Conn().PgConn().Prepare(t.Context(), "", statement, nil); err != nil {
					t.Errorf("%s: preparing %s: %v", s.at, s.owner, err)
				}
				prepared++
			}
		}
	}

	for _, name := range built {
		if !used[name] {
			t.Errorf("no SQL was found for %q", name)
		}
	}
	t.Logf("prepared %d statements", prepared)
}

// The expanded statements must run as they stand, as in psql.
func TestExpandedStatementsPrepare(t *testing.T) {
	t.Parallel()
	conn, err := pgtest.New(t).Side.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()

	paths, _ := filepath.Glob("stmt/expanded/*.sql") // the pattern is valid
	if len(paths) == 0 {
		t.Fatal("got no expanded statements")
	}

	for _, path := range paths {
		script, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := conn.Conn().PgConn().Exec(t.Context(), string(script)).Close(); err != nil {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// Each statement of a .sql file needs a variable of its name. Otherwise it is
// unused, or the other tests overlook it.
func TestStatementsOfFilesAreUsed(t *testing.T) {
	t.Parallel()

	_, declarations := findDeclarations(t, ".", "../localtx")
	variables := make(map[string]stmt.Statements) // by folder
	for _, d := range declarations {
		if variables[d.folder] == nil {
			variables[d.folder] = make(stmt.Statements)
		}
		if sql := d.compiled(); sql != "" {
			variables[d.folder][d.name] = sql
		}
	}

	for folder, declared := range variables {
		for name, sql := range loadFolder(folder) {
			if declared[name] != sql {
				t.Errorf("%s: got no variable for the statement, want %s = statements.Get(%[2]q)", folder, name)
			}
		}
	}
}

// TestCallsNameTheirParameters checks the calls that have both a statement and a
// literal stmt.Args, so that a wrong name fails even on a path that no test takes.
func TestCallsNameTheirParameters(t *testing.T) {
	t.Parallel()

	files, declarations := findDeclarations(t, ".", "../localtx")
	statements := make(map[string]string)
	for _, d := range declarations {
		if _, isValue := d.Node.(*ast.ValueSpec); isValue {
			statements[d.owner()] = d.compiled()
		}
	}

	for _, d := range declarations {
		for n := range ast.Preorder(d.Node) {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				continue
			}

			sql := ""
			for _, arg := range call.Args {
				sql = cmp.Or(sql, statements[d.pkg+"."+types.ExprString(arg)])
				if args := argsOf(arg); args != nil && sql != "" {
					if _, err := args.For(sql); err != nil {
						t.Errorf("%s: %v", files.Position(call.Pos()), err)
					}
				}
			}
		}
	}
}

// argsOf returns the names of a literal stmt.Args, or else nil.
func argsOf(e ast.Expr) stmt.Args {
	literal, ok := e.(*ast.CompositeLit)
	if !ok || types.ExprString(literal.Type) != "stmt.Args" {
		return nil
	}

	args := make(stmt.Args)
	for _, element := range literal.Elts {
		args[stringOf(element.(*ast.KeyValueExpr).Key)] = nil
	}
	return args
}

// spelledOut has the texts that statements must not spell out, with their names.
// So each is explained once, and copies cannot drift apart.
var spelledOut = map[string]string{
	`delivery \|\| ''`:                   "the macro unindexed",
	`\+ interval '0'`:                    "the macro unindexed_time",
	`shard_key BETWEEN`:                  "the macro equals_keeping_order",
	`OFFSET 0\b`:                         "the macro planned_alone",
	`outbox = ANY \('\{f,t\}'\)`:         "the macro in_due_index",
	`lease_until (=|<|<>) 'infinity'`:    "the macro parked_lease",
	`\bbroker (=|<>|>) ''`:               "the macro no_broker",
	`ANY \(\w+\.exceptions\)`:            "the macro is_unconfirmed",
	`uniq_key, 20\)`:                     "the macro producer_of",
	`\benable_(seqscan|sort)|plan_cache`: "the settings of plans.go",
	`pgx\.NamedArgs`:                     "stmt.Args",
	`\$[5-9]`:                            "named parameters",
}

func TestStatementsUseTheSharedNames(t *testing.T) {
	t.Parallel()

	var paths []string
	for _, pattern := range []string{"*.go", "*.sql", "*/*.go", "*/*.sql"} {
		found, _ := filepath.Glob(pattern) // the pattern is valid
		paths = append(paths, found...)
	}

	for _, path := range paths {
		if path == "plans.go" || filepath.Dir(path) == "stmt" || strings.HasSuffix(path, "_test.go") {
			continue
		}

		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		code := comment.ReplaceAll(content, nil)

		for pattern, name := range spelledOut {
			if found := regexp.MustCompile(pattern).Find(code); found != nil {
				t.Errorf("%s: got %q, want %s", path, found, name)
			}
		}
	}
}

// foundSQL is a string literal with SQL, a constant with SQL that is joined to
// another string, or a statement of package stmt.
type foundSQL struct {
	at     token.Position
	owner  string // the package, and the top-level function, constant or variable
	text   string
	joined bool // it is an operand of + or +=
}

// declaration is a top-level function, constant or variable of the product.
type declaration struct {
	ast.Node
	pkg, name string
	folder    string
}

func (d declaration) owner() string { return d.pkg + "." + d.name }

// findDeclarations parses the product's files below the folders. It skips
// package sqltext, which reads the SQL of users, and package stmt.
func findDeclarations(t *testing.T, folders ...string) (files *token.FileSet, found []declaration) {
	t.Helper()

	files = token.NewFileSet()
	for _, folder := range folders {
		err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
			isProduct := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
			if err != nil || !isProduct || strings.Contains(path, "sqltext") || filepath.Dir(path) == "stmt" {
				return err
			}

			file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			ast.Inspect(file, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.FuncDecl:
					found = append(found, declaration{n, file.Name.Name, n.Name.Name, filepath.Dir(path)})
				case *ast.ValueSpec:
					found = append(found, declaration{n, file.Name.Name, n.Names[0].Name, filepath.Dir(path)})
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

	return files, found
}

// compiled returns the SQL of a variable that stmt.New or statements.Get sets,
// or else "".
func (d declaration) compiled() string {
	variable, ok := d.Node.(*ast.ValueSpec)
	if !ok || len(variable.Values) == 0 {
		return ""
	}
	call, ok := variable.Values[0].(*ast.CallExpr)
	if !ok || len(call.Args) != 1 {
		return ""
	}

	switch types.ExprString(call.Fun) {
	case "stmt.New":
		return stmt.New(stringOf(call.Args[0]))
	case "statements.Get":
		return loadFolder(d.folder).Get(stringOf(call.Args[0]))
	}
	return ""
}

var loadedFolders sync.Map

// loadFolder returns the statements of a folder's .sql files.
func loadFolder(folder string) stmt.Statements {
	loaded, ok := loadedFolders.Load(folder)
	if !ok {
		loaded, _ = loadedFolders.LoadOrStore(folder, stmt.Load(os.DirFS(folder)))
	}
	return loaded.(stmt.Statements)
}

// findSQL returns the SQL in the product's files below the folders.
func findSQL(t *testing.T, folders ...string) (found []foundSQL) {
	t.Helper()

	files, declarations := findDeclarations(t, folders...)
	constants := make(map[string]string)
	for _, d := range declarations {
		if value, ok := d.Node.(*ast.ValueSpec); ok && len(value.Values) > 0 {
			constants[d.owner()] = cmp.Or(d.compiled(), sqlOf(value.Values[0]))
		}
	}

	for _, d := range declarations {
		if sql := d.compiled(); sql != "" {
			found = append(found, foundSQL{files.Position(d.Pos()), d.owner(), sql, false})
			continue
		}

		ast.PreorderStack(d.Node, nil, func(n ast.Node, parents []ast.Node) bool {
			text := sqlOf(n)
			joined := len(parents) > 0 && joins(parents[len(parents)-1])
			if e, ok := n.(ast.Expr); ok && joined && text == "" {
				name := types.ExprString(e)
				text = cmp.Or(constants[d.pkg+"."+name], constants[name])
			}

			if text != "" {
				found = append(found, foundSQL{files.Position(n.Pos()), d.owner(), text, joined})
			}
			return true
		})
	}

	return found
}

// stringOf returns the text of a string literal, or else "".
func stringOf(n ast.Node) (text string) {
	if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ = strconv.Unquote(literal.Value)
	}
	return text
}

// sqlOf returns the text of a string literal that looks like SQL, or else "".
func sqlOf(n ast.Node) string {
	if text := stringOf(n); statementStart.MatchString(text) || sqlWord.MatchString(text) {
		return text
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

var (
	writesRows = regexp.MustCompile(`\b(INSERT INTO|UPDATE|DELETE FROM) txsvc\.transactions\b`)
	namedOwner = regexp.MustCompile("`(\\w+\\.\\w+)`")
)

// The page must name each statement that writes a row, and no statement that is gone.
func TestTransitionsAreDocumented(t *testing.T) {
	t.Parallel()

	page, err := os.ReadFile("../../docs/internals/storage.md")
	if err != nil {
		t.Fatal(err)
	}
	_, transitions, _ := strings.Cut(string(page), "## Transitions")
	transitions, _, _ = strings.Cut(transitions, "\n## ")

	partsOfInsert := strings.NewReplacer("rows.text", "rows.InsertOf", "rows.WithResult", "rows.InsertOf")
	writers := make(map[string]bool)
	for _, s := range findSQL(t, ".") {
		if writesRows.MatchString(s.text) {
			writers[partsOfInsert.Replace(s.owner)] = true
		}
	}

	for _, match := range namedOwner.FindAllStringSubmatch(transitions, -1) {
		owner := match[1]
		if !writers[owner] && !strings.HasPrefix(owner, "txsvc.") {
			t.Errorf("storage.md names %s, which does not write txsvc.transactions", owner)
		}
	}
	for owner := range writers {
		if !strings.Contains(transitions, "`"+owner+"`") {
			t.Errorf("%s writes txsvc.transactions, and is missing among the transitions of storage.md", owner)
		}
	}
}
