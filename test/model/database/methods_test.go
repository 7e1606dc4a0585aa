package database_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/test/model/database"
	"github.com/txsvc/txsvc/test/model/world"
)

// leftOut lists the methods of the ports that no schedule reaches. They panic
// in the fake, so there is nothing to compare.
var leftOut = []string{
	"SentRow", "Unsent", "DeletedUntil", "HandleLosses", // the model has no operator
}

// TestEachMethodIsCompared fails if the fake has a method that no test calls
// on a fixture.
func TestEachMethodIsCompared(t *testing.T) {
	// Package watermarks is the same code on both sides.
	shared := methodsOf[*watermarks.Producers]()
	own := slices.DeleteFunc(methodsOf[*database.Store](), func(name string) bool {
		return slices.Contains(shared, name) || name == "WrapWatermarks"
	})

	called := callsInTests(t)
	for field, methods := range map[string][]string{
		"store":      append(own, methodsOf[store]()...),
		"watermarks": methodsOf[watermarks.Database](),
	} {
		for _, name := range methods {
			if !called[field+"."+name] && !slices.Contains(leftOut, name) {
				t.Errorf("no test calls f.%s.%s", field, name)
			}
		}
	}
}

// TestLeftOutMethodsPanic fails if the fake has gained one of the methods.
func TestLeftOutMethodsPanic(t *testing.T) {
	w := world.New(1, false)
	fake := database.New(w, database.Config{Timing: timing}, noObserver{}).Connect(world.NewLife(w, "process"))

	for _, name := range leftOut {
		method := reflect.ValueOf(fake).MethodByName(name)
		args := []reflect.Value{reflect.ValueOf(t.Context())}
		for i := 1; i < method.Type().NumIn(); i++ {
			args = append(args, reflect.Zero(method.Type().In(i)))
		}

		func() {
			defer func() { _ = recover() }()
			method.Call(args)
			t.Errorf("the fake implements %s; compare it, and remove it from leftOut", name)
		}()
	}
}

func methodsOf[T any]() (names []string) {
	typ := reflect.TypeFor[T]()
	for method := range typ.Methods() {
		names = append(names, method.Name)
	}

	return names
}

// callsInTests returns the calls of the form x.field.Method in this package's
// tests, as "field.Method".
func callsInTests(t *testing.T) map[string]bool {
	names, err := filepath.Glob("*_test.go")
	if err != nil {
		t.Fatal(err)
	}

	called := make(map[string]bool)
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}

		for node := range ast.Preorder(file) {
			method, ok := node.(*ast.SelectorExpr)
			if !ok {
				continue
			}
			if field, ok := method.X.(*ast.SelectorExpr); ok {
				called[field.Sel.Name+"."+method.Sel.Name] = true
			}
		}
	}

	return called
}
