// Package payload checks payloads against JSON Schema.
//
// Schemas are files in one directory. Compile refuses references to other
// places, so it never loads anything from the network. The keyword format is
// checked. Numbers are compared exactly, however many digits they have. A name
// that differs from a declared one only in letter case is refused.
package payload

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/plaintext"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// scheme is the scheme of the URLs by which the validator names the files of
// the directory.
const scheme = "schema"

// Schema is a compiled schema. It is safe for concurrent use.
type Schema struct {
	compiled *jsonschema.Schema
	document json.RawMessage
	names    names
	sparing  sync.Pool // of *sparingSchema, for payloads with many values
}

var _ txn.Schema = (*Schema)(nil)

// Compile reads the schema in the named file. It may refer to files in the same
// directory and below. Without $schema, it has draft 2020-12.
func Compile(dir fs.FS, name string) (*Schema, error) {
	if !fs.ValidPath(name) || name == "." {
		return nil, fmt.Errorf("%q is not a path below the directory", name)
	}

	files := make(map[string][]byte)
	compiled, names, err := compile(loader{dir, files}, name)
	if err != nil {
		return nil, err
	}

	document, err := bundle(name, files)
	if err != nil {
		return nil, err
	}

	s := &Schema{compiled: compiled, document: document, names: names}
	s.sparing.New = func() any { return newSparingSchema(files, name) }
	return s, nil
}

// compile returns the schema of the named file, and all that it can reach.
func compile(files loader, name string) (*jsonschema.Schema, names, error) {
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft2020)
	compiler.AssertFormat()
	compiler.UseLoader(files)

	compiled, err := compiler.Compile((&url.URL{Scheme: scheme, Path: "/" + name}).String())
	if err != nil {
		return nil, nil, compileError(err)
	}
	return compiled, namesOf(compiled, compiler, files.read), nil
}

// CompileText compiles the text of a schema that does not refer to other files.
func CompileText(text []byte) (*Schema, error) {
	return Compile(memoryFiles{oneFileName: text}, oneFileName)
}

const oneFileName = "schema.json"

// memoryFiles is a file system that has the texts of its files by name.
type memoryFiles map[string][]byte

// Open always fails, because the compiler uses ReadFile.
func (memoryFiles) Open(name string) (fs.File, error) {
	return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}

// ReadFile returns the text of a file.
func (f memoryFiles) ReadFile(name string) ([]byte, error) {
	text, ok := f[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return text, nil
}

// compileError joins the lines of the library's message into one.
func compileError(err error) error {
	if loading, ok := errors.AsType[*jsonschema.LoadURLError](err); ok {
		return loading.Err
	}

	lines := strings.Split(strings.ReplaceAll(err.Error(), scheme+":///", ""), "\n")
	for i := range lines {
		lines[i] = strings.TrimPrefix(strings.TrimSpace(lines[i]), "- ")
	}
	return errors.New(strings.Join(lines, "; "))
}

// loader reads files of one directory for the compiler, and keeps their texts.
type loader struct {
	dir  fs.FS
	read map[string][]byte
}

func (l loader) Load(location string) (any, error) {
	u, err := url.Parse(location)
	if err != nil {
		return nil, fmt.Errorf("reading the reference %q: %w", location, err)
	}
	if u.Scheme != scheme {
		return nil, fmt.Errorf("%s is not a file beside the schema; nothing else is read", location)
	}

	name := strings.TrimPrefix(u.Path, "/")
	text, err := fs.ReadFile(l.dir, name)
	if err != nil {
		return nil, fmt.Errorf("reading the schema: %w", err)
	}
	if text, err = plaintext.UTF8(text); err != nil {
		return nil, fmt.Errorf("%s:%w", name, err)
	}
	l.read[name] = text

	value, decodeErr := decode(text)
	if decodeErr != nil {
		return nil, fmt.Errorf("%s: %w", name, decodeErr)
	}
	return value, nil
}

// Validate returns the errors in the payload, sorted by pointer. After
// MaxErrors, one more entry says how many were left out. The messages contain
// no values of the payload, because they end up in logs. An object with a
// duplicate name is always an error, because consumers would not agree on its
// value.
func (s *Schema) Validate(payload json.RawMessage) []txn.FieldError {
	memory := quota.WaitToParse(payload)
	defer memory.Free()

	value, decodeErr := decode(payload)
	if decodeErr != nil {
		return []txn.FieldError{{Pointer: decodeErr.Pointer, Message: decodeErr.Message}}
	}

	compiled := s.compiled
	if memory != nil { // the payload has many values, and each may be wrong
		sparing := s.sparing.Get().(*sparingSchema) //nolint:forcetypeassert // the pool holds nothing else
		defer s.sparing.Put(sparing)
		compiled = sparing.reset()
	}

	err := compiled.Validate(value)
	if err == nil {
		return s.CheckNames(payload)
	}

	invalid, ok := errors.AsType[*jsonschema.ValidationError](err)
	if !ok {
		return []txn.FieldError{{Message: "could not be checked"}}
	}
	return fieldErrors(invalid)
}
