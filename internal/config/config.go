// Package config reads the YAML file of kinds and topics. It is strict, fills
// in defaults, and checks the whole file before anything starts. It does not
// read the environment or flags.
//
// It reports all mistakes, each with line and column. It refuses unknown
// fields, so that a typing error or a field of a later version is not ignored.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// File is a configuration file that was read.
type File struct {
	Name   string           // the name of the file, for errors
	Kinds  map[string]Kind  // by name; at least one, unless there are topics
	Topics map[string]Topic // by name; if the file declares none, the topics that kinds name

	Source map[string]string // the text of each kind and topic, by names such as kinds.order.create

	Warnings []Problem // allowed, but probably not intended; in the order of the file
}

// Kind is one kind of the file, with defaults filled in. It has all of a
// txn.Kind but the selector, and describes the local transaction.
type Kind struct {
	txn.Kind
	Selector selector.Spec // the kind's own selector, or that of its topic
	Local    Local

	PathPlace Place // where the path is in the file, for errors
}

// Local describes a kind's local transaction: a handler in Go, SQL statements,
// or another service.
type Local struct {
	External *External           // nil: the local transaction is not in another service
	Handler  string              // the name of a handler in the binary
	Place    Place               // where the handler's name is in the file, for errors
	SQL      []sqltext.Statement // in order; nil when there is no SQL
	SQLOptions

	// PlaceInSQL returns the place in the file of a character in a statement,
	// or the nearest known place; see sqltext.Locate.
	PlaceInSQL func(statement, character int) Place
}

// neverHasResult reports whether the last SQL statement cannot give a result.
func (l *Local) neverHasResult() bool {
	last := len(l.SQL) - 1
	if last < 0 {
		return false
	}

	_, isCheck := l.Checks[last]
	_, returnsRows := l.SQL[last].Query()
	return isCheck || !returnsRows && !l.SQL[last].Calls()
}

// SQLOptions are the options of a local transaction in SQL.
type SQLOptions struct {
	Isolation    string                     // the level as SQL spells it; empty: the database's default
	LockTimeout  time.Duration              // 0: the database's setting
	Checks       map[int]txn.Rejection      // the rejection if a check query returns no row, by its index in Local.SQL
	ErrorAnswers map[string]sqlstate.Answer // how errors of PostgreSQL are answered, by SQLSTATE or its class
	PublicHints  bool
}

// External says where the service asks another service about its transactions.
// txn.External says when.
type External struct {
	CheckURL   string // empty: the service does not ask
	URLPlace   Place
	SecretEnv  string // the environment variable with the secrets that sign questions
	SecretFile string // a file instead of SecretEnv, relative to the directory of the configuration
	Place      Place  // where the field secret is in the file, for errors
}

// Place is a place in the file, for errors that are found after reading.
type Place struct {
	Line, Column int
	Path         string
}

// ErrorAt returns an error at a place, in the same form as the errors of Load.
func (file *File) ErrorAt(p Place, message string) error {
	return &Error{
		Name:     file.Name,
		Problems: []Problem{{Line: p.Line, Column: p.Column, Path: p.Path, Message: message}},
	}
}

// Errors returns the problems as one error, in the same form as the errors of
// Load. Without problems it returns nil.
func (file *File) Errors(problems []Problem) error {
	if len(problems) == 0 {
		return nil
	}
	return &Error{Name: file.Name, Problems: sortProblems(problems)}
}

// Topic is one topic of the file.
type Topic struct {
	Name         string
	Selector     selector.Spec
	Ordered      bool // messages published in SQL become visible in the order of their commits, for each shard key
	KeepBody     bool // the rows of its messages keep their bodies for the retention
	NoRewind     bool // a repair leaves the offsets of its consumer groups alone
	OnlyOwnKeys  bool // the id is not among the keys of its messages
	AllowsRewind bool // the file says so, which lifts the ban of any service
}

// Error has all mistakes in a file.
type Error struct {
	Name     string // the name of the file
	Problems []Problem
}

// Problem is one mistake. Line and Column count from 1; Path names the field,
// like kinds.order.create.topic.
type Problem struct {
	Line, Column int
	Path         string
	Message      string
}

// String returns line:column: path: message.
func (p Problem) String() string {
	text := fmt.Sprintf("%d:%d: ", p.Line, p.Column)
	if p.Path != "" {
		text += p.Path + ": "
	}

	return text + p.Message
}

// Error returns one line for each problem, beginning with the name of the file.
func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = e.Name + ":" + p.String()
	}

	return strings.Join(lines, "\n")
}

// Load reads a configuration file. types are the selectors that the file may
// use. If the file has mistakes, the error is an *Error.
func Load(name string, types selector.Registry) (*File, error) {
	text, err := os.ReadFile(name) //nolint:gosec // the operator names it
	if err != nil {
		return nil, fmt.Errorf("reading the configuration: %w", err)
	}

	return Parse(name, text, os.DirFS(filepath.Dir(name)), types)
}

// Parse reads the text of a configuration file. The name is for errors only.
// Schemas are read from dir, the file's directory.
func Parse(name string, text []byte, dir fs.FS, types selector.Registry) (*File, error) {
	text, err := plaintext.UTF8(text)
	if at, ok := errors.AsType[*plaintext.EncodingError](err); ok {
		problem := Problem{Line: at.Line, Column: at.Column, Message: plaintext.WrongEncoding}
		return nil, &Error{Name: name, Problems: []Problem{problem}}
	}

	r := newFileReader(string(text), dir, types)
	file := r.file()
	if len(r.problems) == 0 {
		file.Name = name
		file.Warnings = sortProblems(r.warnings)
		return file, nil
	}

	r.reportBlank()

	return nil, &Error{Name: name, Problems: sortProblems(r.problems)}
}

// sortProblems sorts problems by their places.
func sortProblems(problems []Problem) []Problem {
	slices.SortStableFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return problems
}
