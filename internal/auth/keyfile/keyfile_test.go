package keyfile_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/auth/keyfile"
	"github.com/txsvc/txsvc/test/harness/await"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const waitTimeout = 20 * time.Second

func newKey(name, text string) access.Key {
	return access.Key{
		Principal: access.Principal{Name: name, Scopes: []access.Scope{access.ScopeSubmit, access.ScopeReadPayload}},
		Hash:      access.HashOf(text),
		Created:   time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC),
	}
}

func add(t testing.TB, path string, k access.Key) {
	t.Helper()
	if err := keyfile.Change(path, func(keys []access.Key) ([]access.Key, error) {
		return append(keys, k), nil
	}); err != nil {
		t.Fatal(err)
	}
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.yaml")
	full := newKey("shop", "a")
	full.Kinds = []string{"order.create", `od"d: # <k>`, "größe", "~", "true", "0x1"}
	full.Topics = []string{"orders"}
	full.Tenant = "acme.eu_1-x"
	full.Expires = full.Created.Add(time.Hour)
	plain := newKey("12e3", "b")

	add(t, path, full)
	add(t, path, plain)

	got, err := keyfile.List(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]access.Key{full, plain}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v (%v), want a file that only its owner may read", info.Mode(), err)
	}

	text, _ := os.ReadFile(path)
	if err := keyfile.Change(path, func([]access.Key) ([]access.Key, error) {
		return nil, errors.New("no")
	}); err == nil {
		t.Error("an error of the change got lost")
	}
	if after, _ := os.ReadFile(path); !bytes.Equal(text, after) {
		t.Error("a failed change has changed the file")
	}

	if err := keyfile.Change(path, func([]access.Key) ([]access.Key, error) { return nil, nil }); err != nil {
		t.Fatal(err)
	}
	if got, err := keyfile.List(path); err != nil || len(got) != 0 {
		t.Errorf("got %v (%v), want no key", got, err)
	}
}

// The goroutines here stand for processes: the lock belongs to an open file,
// and each call of Change opens it for itself.
func TestNoChangeIsLost(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.yaml")
	const writers, each = 8, 10

	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for n := range each {
				add(t, path, newKey(fmt.Sprintf("w%d-%d", w, n), fmt.Sprint(w, "/", n)))
				if _, err := keyfile.List(path); err != nil { // a reader never sees half a file
					t.Error(err)
				}
			}
		})
	}
	all.Wait()

	if keys, err := keyfile.List(path); err != nil || len(keys) != writers*each {
		t.Errorf("got %d keys (%v), want %d", len(keys), err, writers*each)
	}

	left, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*"))
	if len(left) != 2 {
		t.Errorf("got the files %v, want the keys and the lock", left)
	}
}

const secret = "hunter2"

func TestMistakesAreNamed(t *testing.T) {
	hash := access.HashOf("a").String()
	good := "keys:\n- name: n\n  hash: " + hash + "\n  scopes: [read]\n"

	for name, tc := range map[string]struct{ text, want string }{
		"empty":         {"", "f:1: must be one document with the field keys"},
		"comment":       {"# hunter2", "f:1: must be one document with the field keys"},
		"two documents": {good + "---\n" + good, "f:1: must be one document with the field keys"},
		"no YAML":       {"keys:\n- {name: hunter2", "f:2: is not valid YAML: a bracket or a comma is missing"},
		"a list":        {"- hunter2", "f:1: the document: must be a mapping with the fields keys"},
		"other field":   {"keys: []\nhunter2: 1", "f:2: the document: has an unknown field; the fields are keys"},
		"keys missing":  {"{}", "f:1: keys: must be a list"},
		"keys no list":  {"keys: hunter2", "f:1: keys: must be a list"},
		"key no mapping": {
			"keys:\n- hunter2",
			"f:2: keys[0]: must be a mapping with the fields name, hash, scopes, kinds, topics, tenant, created, " +
				"expires, max_in_flight, rate",
		},
		"unknown field": {
			good + "  hunter2: x",
			"f:5: keys[0]: has an unknown field; the fields are name, hash, scopes, kinds, topics, tenant, created, " +
				"expires, max_in_flight, rate",
		},
		"name missing": {
			"keys:\n- hash: " + hash + "\n  scopes: [read]",
			"f:2: keys[0].name: must be 1 to 100 printable ASCII characters without spaces",
		},
		"name with space": {
			"keys:\n- name: hunter2 x\n  hash: " + hash + "\n  scopes: [read]",
			"f:2: keys[0].name: must be 1 to 100 printable ASCII characters without spaces",
		},
		"name a list":  {"keys:\n- name: [hunter2]", "f:2: keys[0].name: must be a text"},
		"hash missing": {"keys:\n- name: n\n  scopes: [read]", "f:2: keys[0].hash: is required"},
		"hash a key": {
			"keys:\n- name: n\n  hash: hunter2\n  scopes: [read]",
			"f:3: keys[0].hash: must be the SHA-256 of a key, as 64 hexadecimal digits in lower case",
		},
		"hash twice": {good + good[6:], "f:6: keys[1].hash: is the same as that of another key in the file"},
		"no scope": {
			"keys:\n- name: n\n  hash: " + hash,
			"f:2: keys[0].scopes: is required; the scopes are submit, read, read:payload, send, operate",
		},
		"scopes empty": {
			"keys:\n- name: n\n  hash: " + hash + "\n  scopes: []",
			"f:4: keys[0].scopes: must not be an empty list: leave the field out for all",
		},
		"scopes a text": {
			"keys:\n- name: n\n  hash: " + hash + "\n  scopes: hunter2",
			"f:4: keys[0].scopes: must be a list of texts",
		},
		"unknown scope": {
			"keys:\n- name: n\n  hash: " + hash + "\n  scopes: [read, hunter2]",
			"f:4: keys[0].scopes: has an unknown scope; the scopes are submit, read, read:payload, send, operate",
		},
		"kinds empty": {
			good + "  kinds: []",
			"f:5: keys[0].kinds: must not be an empty list: leave the field out for all",
		},
		"kinds null": {good + "  kinds:", "f:5: keys[0].kinds: must be a list of texts"},
		"kind a mapping": {
			good + "  kinds: [{hunter2: 1}]",
			"f:5: keys[0].kinds: must be a list of texts that are not empty",
		},
		"topics empty": {
			good + "  topics: []",
			"f:5: keys[0].topics: must not be an empty list: leave the field out for all",
		},
		"tenant a path": {
			good + "  tenant: hunter2/x",
			"f:5: keys[0].tenant: must be 1 to 63 characters of a-z 0-9 . _ - and begin with a letter or a digit",
		},
		"tenant empty": {good + "  tenant: ''", "f:5: keys[0].tenant: must not be empty: leave the field out"},
		"created no time": {
			good + "  created: hunter2",
			"f:5: keys[0].created: must be a time as in RFC 3339, like 2030-01-31T12:00:00Z",
		},
		"expires a day": {
			good + "  expires: 2030-01-31",
			"f:5: keys[0].expires: must be a time as in RFC 3339, like 2030-01-31T12:00:00Z",
		},
		"an alias":      {"keys: &hunter2\n- *hunter2", "f:1: keys: must be a list"},
		"a field twice": {good + "  name: hunter2", "f:5: is not valid YAML: a field is given twice"},
		"an open quote": {good + "  tenant: 'hunter2", "f:5: is not valid YAML: a quote is not closed"},
		"a tab": {
			good + "\ttenant: hunter2",
			"f:5:1: here is a tab: YAML is indented with spaces; " +
				"f:5: is not valid YAML: check the indentation, and the space after each colon",
		},
		"a no-break space": {
			good + "  tenant:\u00a0hunter2",
			"f:5:10: here is the character U+00A0, a no-break space, in the place of a space; " +
				"f:5: is not valid YAML: check the indentation, and the space after each colon",
		},
		"a harmless tab": {good + "  tenant: a\t# it’s\n  rate: [hunter2]", "f:6: keys[0].rate: must be a text"},
		"a tag":          {"keys:\n- name: !!binary hunter2", "f:2: keys[0].name: must be a text"},
		"not UTF-8 at all": {
			"keys:\n- name: \xff\xfe",
			"f:2:9: this character is not UTF-8 text; save the file as UTF-8 (Windows' editors call another encoding ANSI)",
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := keyfile.Parse("f", []byte(tc.text))
			if err == nil || err.Error() != tc.want {
				t.Errorf("got %v, want %s", err, tc.want)
			}
			if err != nil && strings.Contains(err.Error(), secret) {
				t.Error("the error repeats the file")
			}
		})
	}

	if keys, _, err := keyfile.Parse("f", []byte(good)); err != nil || len(keys) != 1 {
		t.Errorf("the good one: got %v (%v)", keys, err)
	}
}

// FuzzParse: for any input, Parse returns either valid keys or an error with a
// line number.
func FuzzParse(f *testing.F) {
	hash := access.HashOf("a").String()
	f.Add("keys:\n- {name: n, hash: " + hash +
		", scopes: [read, 'read:payload'], kinds: [a], tenant: t, rate: '1/s,burst=2', max_in_flight: 3, expires: " +
		"2030-01-31T12:00:00Z}\n")
	f.Add("keys: &a\n- <<: *a\n  ? [name]\n  : !!str n\n---\n")
	f.Add("keys:\n- name: |\n    n\n  hash: \"\\x41\"\n")

	place := regexp.MustCompile(`^f:[1-9][0-9]*: .`)
	f.Fuzz(func(t *testing.T, text string) {
		keys, _, err := keyfile.Parse("f", []byte(text))
		if err != nil && !place.MatchString(err.Error()) {
			t.Errorf("got %v, want it to begin with a place", err)
		}

		for _, k := range keys {
			if wrong := k.Check(); wrong != nil {
				t.Errorf("got %+v: %v", k, wrong)
			}
		}
	})
}

// watchedFile is a file of keys in a Kubernetes volume: the file is a link that
// leads through a linked directory, and an update changes the link of the
// directory.
type watchedFile struct {
	t             *testing.T
	path          string
	authenticator access.Authenticator
	log           *lockedBuffer
	isBroken      func() bool
}

type lockedBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Buffer.Write(p)
}

func (l *lockedBuffer) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.String()
}

func watchFile(t *testing.T, path string) *watchedFile {
	t.Helper()

	f := &watchedFile{t: t, path: path, log: new(lockedBuffer)}
	keyring, files, err := keyfile.Open(path, slog.New(slog.NewTextHandler(f.log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	f.authenticator.Keyrings = []*access.Keyring{keyring}
	f.isBroken = files.Broken

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { files.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})

	return f
}

func (f *watchedFile) accepts(text string) bool {
	_, err := f.authenticator.Authenticate(f.t.Context(), text)
	return err == nil
}

func TestFileIsFollowed(t *testing.T) {
	t.Parallel()

	path := filepath.Join(t.TempDir(), "keys.yaml")
	add(t, path, newKey("a", "A"))
	f := watchFile(t, path)
	if !f.accepts("A") || f.accepts("B") {
		t.Fatal("want the key of the file, and no other")
	}

	add(t, path, newKey("b", "B"))
	await.True(t, waitTimeout, "the added key", func() bool { return f.accepts("B") })

	if err := keyfile.Change(path, func(keys []access.Key) ([]access.Key, error) {
		return access.Revoke(keys, "a", false)
	}); err != nil {
		t.Fatal(err)
	}
	await.True(t, waitTimeout, "the removed key to be refused", func() bool { return !f.accepts("A") })

	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	broken := append(bytes.Clone(good), "  hash: hunter2\n"...)
	if err := os.WriteFile(path, broken, 0o600); err != nil {
		t.Fatal(err)
	}
	await.True(t, waitTimeout, "the broken file to be noticed", f.isBroken)
	if !f.accepts("B") {
		t.Error("a broken file took the keys away")
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, good, 0o600); err != nil {
		t.Fatal(err)
	}
	await.True(t, waitTimeout, "the fixed file", func() bool { return !f.isBroken() })
	if !f.accepts("B") {
		t.Error("the fixed file lost a key")
	}

	log := f.log.text()
	if n := strings.Count(log, "level=ERROR"); n != 1 || !strings.Contains(log, "keys.yaml:7: is not valid YAML") {
		t.Errorf("got %d errors in the log, want one that names the line:\n%s", n, log)
	}
	if strings.Contains(log, secret) || strings.Contains(log, access.HashOf("B").String()) {
		t.Errorf("the log repeats the file:\n%s", log)
	}
}

func TestLinksAreFollowed(t *testing.T) {
	t.Parallel()

	dir := t.TempDir()
	publish := func(version string, k access.Key) {
		t.Helper()
		if err := os.Mkdir(filepath.Join(dir, version), 0o700); err != nil {
			t.Fatal(err)
		}
		add(t, filepath.Join(dir, version, "keys.yaml"), k)

		if err := os.Symlink(version, filepath.Join(dir, "..new")); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(dir, "..new"), filepath.Join(dir, "..data")); err != nil {
			t.Fatal(err)
		}
	}

	path := filepath.Join(dir, "keys.yaml")
	if err := os.Symlink("..data/keys.yaml", path); err != nil {
		t.Fatal(err)
	}

	publish("..1", newKey("a", "A"))
	f := watchFile(t, path)

	publish("..2", newKey("b", "B"))
	await.True(t, waitTimeout, "the keys of the new version", func() bool { return f.accepts("B") && !f.accepts("A") })

	add(t, path, newKey("c", "C")) // writes to the target of the link
	if info, err := os.Lstat(path); err != nil || info.Mode()&os.ModeSymlink == 0 {
		t.Errorf("got %v (%v), want the link as it was", info, err)
	}
	await.True(t, waitTimeout, "the key that was added behind the link", func() bool { return f.accepts("C") })
}

func TestMissingFileIsAnErrorAtTheStart(t *testing.T) {
	_, _, err := keyfile.Open(filepath.Join(t.TempDir(), "none"), slog.New(slog.DiscardHandler))
	if !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want that the file does not exist", err)
	}
}

// TestEverySpaceReplaced: wherever a tab or a no-break space stands in the place
// of a space, the file means the same, or the error or warning has the line and
// the cause.
func TestEverySpaceReplaced(t *testing.T) {
	text := "keys:\n  - name: a\n    hash: " + access.HashOf("a").String() + "\n    scopes: [submit, read]\n" +
		"    kinds: [a, b]\n    topics:\n      - t\n      - u\n    tenant: acme #1\n" +
		"  - {name: b, scopes: [read], hash: " + access.HashOf("b").String() + "}\n"
	want, _, err := keyfile.Parse("f", []byte(text))
	if err != nil {
		t.Fatal(err)
	}

	for character, cause := range map[string]string{"\t": "a tab", "\u00a0": "a no-break space"} {
		for i := range len(text) {
			if text[i] != ' ' {
				continue
			}

			changed := text[:i] + character + text[i+1:]
			line := 1 + strings.Count(text[:i], "\n")
			got, warning, err := keyfile.Parse("f", []byte(changed))
			if warning != "" {
				err = errors.New(warning)
			}
			if err == nil {
				if !reflect.DeepEqual(got, want) {
					t.Errorf("%q: got %+v, want %+v", changed, got, want)
				}
				continue
			}

			placed := strings.Contains(err.Error(), fmt.Sprintf("f:%d:", line))
			if !placed || !strings.Contains(err.Error(), cause) {
				t.Errorf("%q: got %v, want %s in line %d", changed, err, cause, line)
			}
		}
	}
}

func TestOneNoBreakSpaceAsIndentation(t *testing.T) {
	text := "keys:\n\u00a0- name: a\n    hash: " + access.HashOf("a").String() + "\n    scopes: [read]\n"

	_, _, err := keyfile.Parse("f", []byte(text))
	if want := "f:2:1: here is the character U+00A0"; err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}

// Editors on Windows write a byte order mark, CRLF, and sometimes UTF-16.
func TestFilesFromWindows(t *testing.T) {
	text := "\ufeffkeys:\r\n- name: n\r\n  hash: " + access.HashOf("a").String() + "\r\n  scopes: [read]\r\n"
	var wide []byte
	for _, r := range text {
		wide = binary.LittleEndian.AppendUint16(wide, uint16(r))
	}

	for _, file := range [][]byte{[]byte(text), wide} {
		keys, _, err := keyfile.Parse("f", file)
		if err != nil || len(keys) != 1 || keys[0].Name != "n" {
			t.Errorf("got %+v (%v), want the key n", keys, err)
		}
	}
}

// A missing comma does not stop the start, and gives the key neither topic.
func TestMissingComma(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.yaml")
	text := "keys:\n- name: a\n  hash: " + access.HashOf("a").String() + "\n  scopes: [read]\n  topics: [orders payments]"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	const want = "keys.yaml:5: keys[0].topics: has a name with a space"
	var log strings.Builder
	_, _, err := keyfile.Open(path, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil || !strings.Contains(log.String(), want) || !strings.Contains(keyfile.Warning(path), want) {
		t.Errorf("got %v and the log %q, want only the warning %q", err, log.String(), want)
	}

	keys, err := keyfile.List(path)
	if err != nil || !reflect.DeepEqual(keys[0].Topics, []string{"orders payments"}) {
		t.Errorf("got %+v, %v, want one topic with a space", keys, err)
	}
}
