package cursor_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/util/cursor"
)

func sealerWithKey(key string) *cursor.Sealer {
	return cursor.NewSealer(func(context.Context) ([]byte, error) { return []byte(key), nil })
}

var position = cursor.Position{At: time.Date(2024, 5, 17, 9, 30, 0, 104211000, time.UTC), ID: "acme/order-1"}

func TestCursorComesBack(t *testing.T) {
	for _, at := range []cursor.Position{
		position, {At: time.UnixMicro(-1).UTC()}, {At: position.At, ID: strings.Repeat("x", 319)},
	} {
		text, err := sealerWithKey("k").Seal(t.Context(), "kind=a", at)
		if err != nil {
			t.Fatal(err)
		}

		if got, err := sealerWithKey("k").Open(t.Context(), "kind=a", text); got != at || err != nil {
			t.Errorf("got %+v, %v, want %+v", got, err, at)
		}
		if _, err := sealerWithKey("k").Open(t.Context(), "kind=b", text); !errors.Is(err, cursor.ErrOtherRequest) {
			t.Errorf("with another request: got %v, want ErrOtherRequest", err)
		}
		if _, err := sealerWithKey("l").Open(t.Context(), "kind=a", text); !errors.Is(err, cursor.ErrForeign) {
			t.Errorf("with another key: got %v, want ErrForeign", err)
		}
	}
}

// An altered cursor is refused, even if it differs in a single bit, or if
// lenient decoders would read the same bytes.
func TestCursorIsNotForged(t *testing.T) {
	s := sealerWithKey("k")
	text, err := s.Seal(t.Context(), "", position)
	if err != nil {
		t.Fatal(err)
	}

	refuse := func(forged string) {
		t.Helper()
		if _, err := s.Open(t.Context(), "", forged); !errors.Is(err, cursor.ErrForeign) {
			t.Errorf("%q: got %v, want ErrForeign", forged, err)
		}
	}

	raw, _ := base64.RawURLEncoding.DecodeString(text)
	for i := range len(raw) * 8 {
		forged := []byte(string(raw))
		forged[i/8] ^= 1 << (i % 8)
		refuse(base64.RawURLEncoding.EncodeToString(forged))
	}

	for i := range len(text) {
		refuse(text[:i])
		refuse(text[:i] + "\n" + text[i:])
	}

	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	last := strings.IndexByte(alphabet, text[len(text)-1])
	if len(raw)%3 != 0 { // the last character has unused bits
		refuse(text[:len(text)-1] + string(alphabet[last^1]))
	}

	for _, forged := range []string{
		text + "A", text + "=", text + text, " " + text, strings.ToUpper(text),
		strings.Repeat("A", 5000), "next",
	} {
		refuse(forged)
	}
}

// A page may end at another tenant's transaction, so a cursor must not reveal
// its position.
func TestCursorShowsNothing(t *testing.T) {
	text, err := sealerWithKey("k").Seal(t.Context(), "kind=a", position)
	if err != nil {
		t.Fatal(err)
	}

	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || bytes.Contains(raw, []byte("acme")) || bytes.Contains(raw, []byte("order")) {
		t.Errorf("got %q (%v), want no part of the id", raw, err)
	}

	short, err := sealerWithKey("k").Seal(t.Context(), "kind=a", cursor.Position{At: position.At, ID: "a"})
	if err != nil || len(short) != len(text) {
		t.Errorf("got %d characters for a short id (%v), want %d as for others", len(short), err, len(text))
	}
}

func TestCursorWithoutKey(t *testing.T) {
	errUnavailable := errors.New("away")
	s := cursor.NewSealer(func(context.Context) ([]byte, error) { return nil, errUnavailable })

	if _, err := s.Seal(t.Context(), "", position); !errors.Is(err, errUnavailable) {
		t.Errorf("got %v", err)
	}
	if _, err := s.Open(t.Context(), "", "x"); !errors.Is(err, errUnavailable) {
		t.Errorf("got %v", err)
	}
}

// Open accepts only sealed cursors, and returns the position that was sealed.
func FuzzOpen(f *testing.F) {
	s := sealerWithKey("k")
	sealed, _ := s.Seal(f.Context(), "kind=a", position)
	for _, text := range []string{"", sealed, sealed[:20], sealed + "A", "AQ", strings.Repeat("_", 100)} {
		f.Add(text, "kind=a")
		f.Add(text, "")
	}

	f.Fuzz(func(t *testing.T, text, request string) {
		at, err := s.Open(t.Context(), request, text)
		if err != nil {
			if !errors.Is(err, cursor.ErrForeign) && !errors.Is(err, cursor.ErrOtherRequest) ||
				at != (cursor.Position{}) {
				t.Errorf("got %+v, %v", at, err)
			}
			return
		}
		if text != sealed || request != "kind=a" || at != position {
			t.Errorf("%q was taken for %+v of %q, and was never sealed", text, at, request)
		}
	})
}
