package keyfile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// Parse returns the keys in the text of a file. The error describes the first
// mistake, with the name of the file, the line and the field. The warning does
// the same for the first kind or topic that can match nothing. Neither repeats
// the text, which may contain secrets.
func Parse(name string, text []byte) (keys []access.Key, warning string, err error) {
	text, err = plaintext.UTF8(text)
	if err != nil {
		return nil, "", fmt.Errorf("%s:%w", name, err)
	}

	p := newReader(name)
	if err := p.readDocument(text); err != nil {
		return nil, "", withBlank(name, text, err)
	}
	if p.warning != nil {
		warning = withBlank(name, text, p.warning).Error()
	}

	return p.keys, warning, nil
}

// withBlank adds the place of a tab or an unusual space that may have caused the
// mistake, unless the mistake names a character already.
func withBlank(name string, text []byte, mistake error) error {
	blank, found := plaintext.BlankInYAML(string(text))
	if !found || strings.Contains(mistake.Error(), "U+") {
		return mistake
	}

	return fmt.Errorf("%s:%d:%d: %s; %w", name, blank.Line, blank.Column, blank.Cause, mistake)
}

// syntaxCause explains a message of the YAML parser. It never returns the
// message itself, which can quote the file.
func syntaxCause(message string) string {
	switch {
	case strings.Contains(message, "already defined"):
		return "a field is given twice"
	case strings.Contains(message, "quoted text"):
		return "a quote is not closed"
	case strings.Contains(message, "flow"), strings.Contains(message, "']'"), strings.Contains(message, "'}'"):
		return "a bracket or a comma is missing"
	default:
		return "check the indentation, and the space after each colon"
	}
}

type reader struct {
	name    string
	keys    []access.Key
	seen    map[access.Hash]bool
	warning error // the first one
}

func newReader(name string) *reader { return &reader{name: name, seen: make(map[access.Hash]bool)} }

func (p *reader) errorf(at ast.Node, field, format string, args ...any) error {
	line := 1
	mistake := fmt.Sprintf(format, args...)
	if token := at.GetToken(); token != nil && token.Position != nil {
		line = token.Position.Line
		if _, name := plaintext.Find(token.Value); name != "" && !strings.Contains(mistake, name) {
			mistake += "; it has the character " + name
		}
	}

	return fmt.Errorf("%s:%d: %s: %s", p.name, line, field, mistake)
}

func (p *reader) readDocument(text []byte) error {
	file, err := parser.ParseBytes(text, 0)
	if err != nil {
		line := 1
		message := ""
		if located, ok := errors.AsType[yaml.Error](err); ok && located.GetToken() != nil {
			line = located.GetToken().Position.Line
			message = located.GetMessage()
		}
		return fmt.Errorf("%s:%d: is not valid YAML: %s", p.name, line, syntaxCause(message))
	}

	if len(file.Docs) != 1 || file.Docs[0].Body == nil {
		return fmt.Errorf("%s:1: must be one document with the field keys", p.name)
	}

	root := file.Docs[0].Body
	fields, err := p.readFields(root, "the document", "keys")
	if err != nil {
		return err
	}

	list, ok := fields["keys"].(*ast.SequenceNode)
	if !ok {
		return p.errorf(root, "keys", "must be a list")
	}

	for i, item := range list.Values {
		if err := p.readKey(item, fmt.Sprintf("keys[%d]", i)); err != nil {
			return err
		}
	}

	return nil
}

// readFields returns the values of a mapping. A field that is not among the known
// ones is an error.
func (p *reader) readFields(n ast.Node, at string, known ...string) (map[string]ast.Node, error) {
	var mapping ast.MapNode
	switch n := n.(type) {
	case *ast.MappingNode:
		mapping = n
	case *ast.MappingValueNode:
		mapping = n
	default:
		return nil, p.errorf(n, at, "must be a mapping with the fields %s", strings.Join(known, ", "))
	}

	fields := make(map[string]ast.Node)
	for iter := mapping.MapRange(); iter.Next(); {
		name := iter.Key().GetToken().Value
		if !slices.Contains(known, name) {
			return nil, p.errorf(iter.Key(), at, "has an unknown field; the fields are %s", strings.Join(known, ", "))
		}
		fields[name] = iter.Value()
	}

	return fields, nil
}

func (p *reader) readKey(n ast.Node, at string) error {
	fields, err := p.readFields(n, at, "name", "hash", "scopes", "kinds", "topics", "tenant", "created", "expires",
		"max_in_flight", "rate")
	if err != nil {
		return err
	}

	var k access.Key
	var hash string
	read := map[string]func(ast.Node) string{
		"name":    func(n ast.Node) string { return readText(n, &k.Name) },
		"hash":    func(n ast.Node) string { return readText(n, &hash) },
		"scopes":  func(n ast.Node) string { return readTextList(n, &k.Scopes) },
		"kinds":   func(n ast.Node) string { return readTextList(n, &k.Kinds) },
		"topics":  func(n ast.Node) string { return readTextList(n, &k.Topics) },
		"tenant":  func(n ast.Node) string { return readText(n, &k.Tenant) },
		"created": func(n ast.Node) string { return readTime(n, &k.Created) },
		"expires": func(n ast.Node) string { return readTime(n, &k.Expires) },

		"max_in_flight": func(n ast.Node) string { return readCount(n, &k.MaxInFlight) },
		"rate":          func(n ast.Node) string { return readRate(n, &k.Rate) },
	}

	for _, field := range slices.Sorted(maps.Keys(fields)) {
		if mistake := read[field](fields[field]); mistake != "" {
			return p.errorf(fields[field], at+"."+field, "%s", mistake)
		}
		p.warnOfJoinedItems(fields[field], at+"."+field)
	}

	if err := k.Check(); err != nil {
		problem, _ := errors.AsType[*access.Problem](err)
		where := n
		if fields[problem.Field] != nil {
			where = fields[problem.Field]
		}
		return p.errorf(where, at+"."+problem.Field, "%s", problem.Message)
	}

	if fields["hash"] == nil {
		return p.errorf(n, at+".hash", "is required")
	}

	k.Hash, err = access.ParseHash(hash)
	if err != nil {
		return p.errorf(fields["hash"], at+".hash", "%s", err)
	}

	if p.seen[k.Hash] {
		return p.errorf(fields["hash"], at+".hash", "is the same as that of another key in the file")
	}

	p.seen[k.Hash] = true
	p.keys = append(p.keys, k)
	return nil
}

// readText reads a scalar into to. It returns a description of the mistake, or "".
func readText(n ast.Node, to *string) (mistake string) {
	switch n.(type) {
	case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode: // a hash can look like a number
		*to = n.GetToken().Value
		if *to != "" {
			return ""
		}
		return "must not be empty: leave the field out"
	default:
		return "must be a text"
	}
}

// readTextList reads a list of texts. It returns what is wrong with it, or "". It
// refuses an empty list, because the author may mean "none" where the service
// would read "all".
func readTextList[T ~string](n ast.Node, to *[]T) (mistake string) {
	list, ok := n.(*ast.SequenceNode)
	if !ok {
		return "must be a list of texts"
	}

	for _, item := range list.Values {
		var word string
		if mistake := readText(item, &word); mistake != "" {
			return "must be a list of texts that are not empty"
		}
		*to = append(*to, T(word))
	}

	if len(*to) == 0 {
		return "must not be an empty list: leave the field out for all"
	}
	return ""
}

// warnOfJoinedItems checks the items of a list. A warning is enough, because such
// an item gives the key no right.
func (p *reader) warnOfJoinedItems(n ast.Node, field string) {
	list, ok := n.(*ast.SequenceNode)
	if !ok {
		return
	}

	for _, item := range list.Values {
		if mistake := checkUnquoted(item); mistake != "" && p.warning == nil {
			p.warning = p.errorf(n, field, "%s", mistake)
		}
	}
}

// checkUnquoted returns the mistake in a list item without quotes, or "". YAML
// keeps a no-break space in the item, and joins two items if a tab indents the
// second one. The key would then silently lack a kind or a topic.
func checkUnquoted(item ast.Node) (mistake string) {
	word := item.GetToken()
	if word.Type != token.StringType {
		return ""
	}

	if _, name := plaintext.Find(word.Value); name != "" {
		return "has the character " + name
	}
	if strings.ContainsAny(word.Value, " \t") {
		return "has a name with a space; check the commas and the indentation"
	}

	return ""
}

func readCount(n ast.Node, to **int) (mistake string) {
	var word string
	if mistake := readText(n, &word); mistake != "" {
		return mistake
	}

	number, err := strconv.Atoi(word)
	if err != nil || number < 0 {
		return "must be a whole number, or 0 for no limit"
	}

	*to = &number
	return ""
}

func readRate(n ast.Node, to **access.Rate) (mistake string) {
	var word string
	if mistake := readText(n, &word); mistake != "" {
		return mistake
	}

	rate, err := access.ParseRate(word)
	if err != nil {
		return err.Error()
	}

	*to = &rate
	return ""
}

func readTime(n ast.Node, to *time.Time) (mistake string) {
	var word string
	if mistake := readText(n, &word); mistake != "" {
		return mistake
	}

	at, err := time.Parse(time.RFC3339, word)
	if err != nil {
		return "must be a time as in RFC 3339, like 2030-01-31T12:00:00Z"
	}

	*to = at
	return ""
}
