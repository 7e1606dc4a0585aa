// Package sqltext reads the SQL of a local transaction: it splits the text into
// statements and turns named parameters into PostgreSQL's positional ones. It
// knows PostgreSQL's lexical rules (chapter 4.1, with
// standard_conforming_strings on), and only a little of its grammar.
//
// A named parameter is written @name. In PostgreSQL, @ is also an operator
// character, so @name is read as a parameter only where a token can begin:
// after a space, a comma or an opening bracket. If @name could be read in two
// ways, the text is refused, and the error says how to write it.
package sqltext

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Names of the parameters; their SQL types are text and jsonb.
const (
	ID          = "id"           // text
	Tenant      = "tenant"       // text, NULL if the client has no tenant
	ShardKey    = "shard_key"    // text
	Payload     = "payload"      // jsonb
	LocalArg    = "local_arg"    // jsonb, NULL if the request has none
	SelectorArg = "selector_arg" // jsonb, NULL if the request has none
)

// types has the SQL type of each parameter. The type becomes part of the text,
// because PostgreSQL cannot infer it from $1->>'order_id'.
var types = map[string]string{
	ID:          "text",
	Tenant:      "text",
	ShardKey:    "text",
	Payload:     "jsonb",
	LocalArg:    "jsonb",
	SelectorArg: "jsonb",
}

const knownParams = "@id, @tenant, @shard_key, @payload, @local_arg, @selector_arg"

// Statement is one statement, ready to be prepared.
type Statement struct {
	Text string   // with ($1::text) for @id and so on; without surrounding white space, comments and semicolon
	Args []string // names of $1, $2, …; each name once
}

// Error is a mistake in a text, with its place.
type Error struct {
	Line    int // from 1
	Column  int // in characters, from 1
	Message string
}

// Error returns the message with its place.
func (e *Error) Error() string {
	return fmt.Sprintf("line %d, column %d: %s", e.Line, e.Column, e.Message)
}

// Parse splits the text at semicolons outside of quotes and parentheses. It
// returns an *Error for a text without a statement, for unknown and positional
// parameters, for unclosed quotes and parentheses, and for words that begin no
// statement of PostgreSQL. It also refuses statements that begin or end
// transactions, that cannot run inside one, that leave something in the
// session, or in which PostgreSQL would skip a call of txsvc.publish.
func Parse(sql string) ([]Statement, error) {
	p, err := parse(sql)
	if err != nil {
		return nil, err
	}
	return p.statements, nil
}

func parse(sql string) (*parser, error) {
	if err := checkEncoding(sql); err != nil {
		return nil, err
	}

	p := &parser{scanner: scanner{text: sql}}
	for {
		token, err := p.scanner.next()
		if err != nil {
			return nil, err
		}
		if err := p.take(token); err != nil {
			return nil, err
		}
		if token.kind == end {
			break
		}
	}

	if len(p.statements) == 0 {
		return nil, p.scanner.errorAt(0, "there is no statement")
	}
	return p, nil
}

// Comments returns the comments that go to the end of their line, each
// including its --. If the text has a mistake, it returns the comments before
// the mistake.
func Comments(sql string) []string {
	s := scanner{text: sql, allowPositional: true}
	for t, err := s.next(); err == nil && t.kind != end; t, err = s.next() {
	}

	comments := make([]string, len(s.lineComments))
	for i, span := range s.lineComments {
		comments[i] = sql[span[0]:span[1]]
	}
	return comments
}

// Locate maps a position in the text of Statement.WithoutRounding back to the
// line and column in sql, the text given to Parse. Statements count from 0;
// characters count from 1, as in PostgreSQL. For a position outside the text, it
// returns where the statement begins.
func Locate(sql string, statement, character int) (line, column int) {
	p, err := parse(sql)
	if err != nil || statement >= len(p.statements) {
		return 1, 1
	}

	s := p.statements[statement]
	offset := 0
	for n := range s.WithoutRounding().Text {
		character--
		if character == 0 {
			offset = s.offsetWithoutGuards(n)
			break
		}
	}

	at := p.origins[statement][0].source
	for _, o := range p.origins[statement] {
		switch {
		case o.text > offset:
		case o.param:
			at = o.source
		default:
			at = o.source + offset - o.text
		}
	}

	e := errorAt(sql, at, "")
	return e.Line, e.Column
}

func checkEncoding(sql string) error {
	for i, r := range sql {
		if r == 0 {
			return errorAt(sql, i, "the character U+0000 is not allowed")
		}
		if r == utf8.RuneError && strings.HasPrefix(sql[i:], "\xef\xbf\xbd") {
			continue // U+FFFD itself
		}
		if r == utf8.RuneError {
			return errorAt(sql, i, "the text is not valid UTF-8")
		}
	}

	return nil
}

// parser collects the tokens of one statement at a time.
type parser struct {
	scanner    scanner
	statements []Statement
	origins    [][]origin // for each statement, the origins of its tokens
	current    draft
}

// origin says where a token of a statement's Text comes from.
type origin struct {
	text, source int  // byte offsets in Statement.Text and in the text given to Parse
	param        bool // the token is a parameter, so it was rewritten in Text
}

// draft is the statement that is being read.
type draft struct {
	text   strings.Builder
	from   []origin
	args   []string
	begin  int      // offset of the first token
	end    int      // offset after the last token
	tokens int      // number of tokens so far
	all    []token  // tokens of the source
	lead   string   // first token in upper case, if it is a word
	words  []string // the words outside of parentheses, in upper case
	opened []int    // offsets of the open parentheses
}

func (p *parser) take(t token) error {
	switch {
	case t.kind == end, t.kind == semicolon && len(p.current.opened) == 0:
		return p.finish()
	case t.kind == param:
		p.append(t, p.placeholder(p.scanner.text[t.begin+1:t.end]))
	case t.kind == closing && len(p.current.opened) == 0:
		return p.scanner.errorAt(t.begin, "there is no ( for this )")
	default:
		p.append(t, p.scanner.text[t.begin:t.end])
	}
	return nil
}

// append adds a token, with the text between it and the previous one.
func (p *parser) append(t token, text string) {
	d := &p.current
	if d.tokens > 0 {
		d.text.WriteString(p.scanner.text[d.end:t.begin])
	} else {
		d.begin = t.begin
	}

	d.from = append(d.from, origin{d.text.Len(), t.begin, t.kind == param})
	d.text.WriteString(text)
	d.end = t.end

	switch t.kind {
	case opening:
		d.opened = append(d.opened, t.begin)
	case closing:
		d.opened = d.opened[:len(d.opened)-1]
	case word:
		d.addWord(strings.ToUpper(text))
	}

	d.tokens++
	d.all = append(d.all, t)
}

func (d *draft) addWord(text string) {
	if d.tokens == 0 {
		d.lead = text
	}
	if len(d.opened) == 0 {
		d.words = append(d.words, text)
	}
}

// placeholder returns $n with its type. The parentheses separate the type from
// a subscript that may follow, as in @payload['a'].
func (p *parser) placeholder(name string) string {
	d := &p.current
	i := slices.Index(d.args, name)
	if i < 0 {
		i = len(d.args)
		d.args = append(d.args, name)
	}

	return "($" + strconv.Itoa(i+1) + "::" + types[name] + ")"
}

// finish ends the current statement, and ignores one without tokens.
func (p *parser) finish() error {
	d := &p.current
	if len(d.opened) > 0 {
		return p.scanner.errorAt(d.opened[len(d.opened)-1], "this ( is not closed")
	}

	if d.tokens > 0 {
		reason := cmp.Or(checkCommand(d.lead, p.scanner.text[d.begin] == '('), refusal(d.lead, d.words))
		if reason != "" {
			return p.scanner.errorAt(d.begin, "%s", reason)
		}
		if offset, reason := residue(p.scanner.text, d.all); reason != "" {
			return p.scanner.errorAt(offset, "%s", reason)
		}
		if offset, reason := skippedMessage(p.scanner.text, d.all); reason != "" {
			return p.scanner.errorAt(offset, "%s", reason)
		}

		p.statements = append(p.statements, Statement{Text: d.text.String(), Args: d.args})
		p.origins = append(p.origins, d.from)
	}

	p.current = draft{}
	return nil
}
