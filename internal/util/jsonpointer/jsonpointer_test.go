package jsonpointer

import (
	"encoding/json"
	"encoding/json/jsontext"
	"reflect"
	"testing"
)

func TestParsePointer(t *testing.T) {
	for text, valid := range map[string]bool{
		"/a": true, "/": true, "//": true, "/a/0/b": true, "/~0~1": true, "/a b/ü": true, "/~01": true,
		"": false, "a": false, "/~": false, "/a~2": false, "/~~0": false, "#/a": false,
	} {
		if _, err := Parse(text); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid: %t", text, err, valid)
		}
	}
}

// The examples of RFC 6901, section 5, and cases near them.
func TestPointer(t *testing.T) {
	doc := []byte(`{"foo": ["bar", "baz"], "": 0, "a/b": 1, "c%d": 2, "e^f": 3, "g|h": 4, "i\\j": 5, ` +
		`"k\"l": 6, "q r": 7, "m~n": 8, "o\u0070": {"": [[9]]}}`)

	for text, want := range map[string]string{
		"/foo":     `["bar", "baz"]`,
		"/foo/0":   `"bar"`,
		"/":        `0`,
		"/a~1b":    `1`,
		"/c%d":     `2`,
		"/e^f":     `3`,
		"/g|h":     `4`,
		`/i\j`:     `5`,
		`/k"l`:     `6`,
		"/m~0n":    `8`,
		"/op//0/0": `9`,
		"/q r":     `7`,
		"/foo/2":   "",
		"/foo/-":   "",
		"/foo/01":  "",
		"/foo/+1":  "",
		"/foo/-1":  "",
		"/foo/x":   "",
		"/none":    "",
		"/a~1b/x":  "",
		"/foo/0/0": "",
	} {
		p, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := p.Find(doc); err != nil || string(got) != want {
			t.Errorf("%q: got %s, %v, want %s", text, got, err, want)
		}
	}
}

// lookup follows the pointer through decoded values.
func lookup(doc any, p *Pointer) (any, bool) {
	for _, token := range p.tokens {
		switch v := doc.(type) {
		case map[string]any:
			next, ok := v[token.name]
			if !ok {
				return nil, false
			}
			doc = next
		case []any:
			if token.index < 0 || token.index >= len(v) {
				return nil, false
			}
			doc = v[token.index]
		default:
			return nil, false
		}
	}
	return doc, true
}

// A pointer finds the same value as encoding/json.
func FuzzPointer(f *testing.F) {
	f.Add([]byte(`{"tenant":"acme"}`), "/tenant")
	f.Add([]byte(`{"a":[{"b":"acme"}]}`), "/a/0/b")
	f.Add([]byte(`{"a":"\ud800"}`), "/~1~0")
	f.Add([]byte(` [[[`), "/0/0")
	f.Fuzz(compare)
}

func compare(t *testing.T, payload []byte, at string) {
	p, err := Parse(at)
	if err != nil {
		return
	}

	var doc any
	// The two readers may differ for duplicate names and for bytes that are not
	// UTF-8, but the service refuses such JSON.
	if json.Unmarshal(payload, &doc) != nil || !jsontext.Value(payload).IsValid() {
		return
	}

	found, err := p.Find(payload)
	if err != nil {
		t.Fatalf("%s of %s: %v", at, payload, err)
	}

	want, ok := lookup(doc, p)
	if !ok {
		if found != nil {
			t.Fatalf("%s of %s: got %s, want nothing", at, payload, found)
		}
		return
	}

	var got any
	if err := json.Unmarshal(found, &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%s of %s: got %s (%v), want %v", at, payload, found, err, want)
	}
}
