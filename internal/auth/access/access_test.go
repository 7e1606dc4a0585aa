package access_test

import (
	"context"
	"errors"
	"hash/crc32"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
)

// docs/security.md#who-may-do-what gives this pattern to scanners for secrets.
var form = regexp.MustCompile(`^txsvc_[0-9A-Za-z]{49}$`)

func TestKeysHaveAForm(t *testing.T) {
	seen := make(map[string]bool)
	for range 1000 {
		key := access.NewKey()
		if !form.MatchString(key) || seen[key] {
			t.Fatalf("got a key of %d bytes that was there before (%t), want the form %s", len(key), seen[key], form)
		}
		seen[key] = true

		sum, ok := new(big.Int).SetString(key[len(key)-6:], 62)
		if !ok || sum.Int64() != int64(crc32.ChecksumIEEE([]byte(key[:len(key)-6]))) {
			t.Fatal("the end of the key is not its checksum")
		}
	}
}

func TestHashIsParsedAsWritten(t *testing.T) {
	hash := access.HashOf("abc")
	if got, want := hash.String(), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"; got != want {
		t.Errorf("got %s, want the SHA-256 %s", got, want)
	}

	if got, err := access.ParseHash(hash.String()); err != nil || got != hash {
		t.Errorf("got %s (%v), want %s", got, err, hash)
	}

	for _, text := range []string{
		"", "ba78", strings.ToUpper(hash.String()), hash.String() + "00", strings.Repeat("g", 64),
	} {
		if _, err := access.ParseHash(text); err == nil {
			t.Errorf("%q was taken", text)
		}
	}
}

var now = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func key(name string, created time.Duration) access.Key {
	return access.Key{
		Principal: access.Principal{Name: name, Scopes: []access.Scope{access.ScopeRead}},
		Created:   now.Add(created),
		Hash:      access.HashOf(name + created.String()),
	}
}

func TestRotationRenewsLifetime(t *testing.T) {
	for name, tc := range map[string]struct{ created, want time.Time }{
		"made an hour ago":           {now.Add(-time.Hour), now.Add(3 * time.Hour)},
		"without a time of creation": {time.Time{}, now.Add(2 * time.Hour)},
	} {
		old := key("shop", 1)
		old.Created = tc.created
		old.Expires = now.Add(2 * time.Hour)

		_, got, err := access.Add([]access.Key{old}, key("shop", 0), true, now)
		if err != nil || !got.Expires.Equal(tc.want) {
			t.Errorf("%s: got %s (%v), want %s", name, got.Expires, err, tc.want)
		}
	}
}

func TestKeysOfOneNameRotate(t *testing.T) {
	first := key("shop", 0)
	first.Kinds = []string{"k"}
	first.Topics = []string{"t"}
	first.Tenant = "acme"
	keys, _, err := access.Add(nil, first, false, now)
	if err != nil {
		t.Fatal(err)
	}

	if _, _, err := access.Add(keys, key("shop", 1), false, now); err == nil ||
		!strings.Contains(err.Error(), "--rotate") {
		t.Errorf("a second key without rotate: got %v, want an error that names --rotate", err)
	}
	if _, _, err := access.Add(keys, key("other", 1), true, now); err == nil ||
		!strings.Contains(err.Error(), "to rotate") {
		t.Errorf("rotating no key: got %v, want an error", err)
	}

	keys, second, err := access.Add(keys, key("shop", 1), true, now)
	sameLimits := slices.Equal(second.Kinds, first.Kinds) && slices.Equal(second.Topics, first.Topics)
	if err != nil || second.Tenant != "acme" || !sameLimits {
		t.Fatalf("got %+v (%v), want a key that may do what the first one may", second, err)
	}

	if _, _, err := access.Add(keys, key("shop", 2), true, now); err == nil || !strings.Contains(err.Error(), "--old") {
		t.Errorf("a third key: got %v, want an error that names --old", err)
	}

	keys = append(keys, key("other", 0))
	rest, err := access.Revoke(keys, "shop", true)
	onlyOldIsGone := len(rest) == 2 && rest[0].Hash == second.Hash && rest[1].Name == "other"
	if err != nil || !onlyOldIsGone {
		t.Errorf("revoking the old one: got %v (%v), want the second key and the other name", rest, err)
	}
	if _, err := access.Revoke(rest, "shop", true); err == nil {
		t.Error("revoking the old one when there is none: got no error")
	}

	if rest, err = access.Revoke(keys, "shop", false); err != nil || len(rest) != 1 {
		t.Errorf("revoking all: got %v (%v), want the other name", rest, err)
	}
	if _, err := access.Revoke(rest, "shop", false); err == nil {
		t.Error("revoking a name without keys: got no error")
	}

	expired := key("shop", 0)
	expired.Expires = now
	if _, _, err := access.Add([]access.Key{expired}, key("shop", 1), false, now); err != nil {
		t.Errorf("a key beside an expired one: %v", err)
	}
}

func TestGate(t *testing.T) {
	valid := key("valid", 0)
	valid.Hash = access.HashOf("v")
	expired := key("expired", 0)
	expired.Hash = access.HashOf("e")
	expired.Expires = time.Now()

	unread := new(access.Keyring)
	read := new(access.Keyring)
	read.Set([]access.Key{valid, expired})
	authenticator := access.Authenticator{Keyrings: []*access.Keyring{read}}

	authenticate := func(text string) (string, error) {
		p, err := authenticator.Authenticate(context.Background(), text)
		if p != nil {
			return p.Name, err
		}
		return "", err
	}

	if name, err := authenticate("v"); name != "valid" || err != nil {
		t.Errorf("got %q, %v, want the principal", name, err)
	}
	if _, err := authenticate("e"); !errors.Is(err, access.RefusedExpired) {
		t.Errorf("got %v, want that it has expired", err)
	}
	if _, err := authenticate("x"); !errors.Is(err, access.RefusedUnknown) {
		t.Errorf("got %v, want that it is not known", err)
	}
	if authenticator.Tenanted() {
		t.Error("there are tenants, and no key has one")
	}

	authenticator.Keyrings = append(authenticator.Keyrings, unread)
	if _, err := authenticate("x"); !errors.Is(err, access.ErrUnavailable) {
		t.Errorf("got %v, want that nobody knows", err)
	}
	if name, err := authenticate("v"); name != "valid" || err != nil {
		t.Errorf("got %q, %v, want the principal of the keys that are known", name, err)
	}

	valid.Tenant = "acme"
	read.Set([]access.Key{valid})
	authenticator.Keyrings = authenticator.Keyrings[:1]
	if !authenticator.Tenanted() {
		t.Error("a key has a tenant, and there are none")
	}

	read.Set(nil)
	if _, err := authenticate("v"); !errors.Is(err, access.RefusedUnknown) {
		t.Errorf("got %v, want that a removed key is not known", err)
	}
}

// BenchmarkAuthenticate measures the lookup of one of a thousand keys.
func BenchmarkAuthenticate(b *testing.B) {
	text := access.NewKey()
	keys := []access.Key{{Principal: access.Principal{Name: "bench"}, Hash: access.HashOf(text)}}
	for range 999 {
		keys = append(keys, access.Key{Hash: access.HashOf(access.NewKey())})
	}

	keyring := new(access.Keyring)
	keyring.Set(keys)
	authenticator := access.Authenticator{Keyrings: []*access.Keyring{keyring}}

	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := authenticator.Authenticate(context.Background(), text); err != nil {
				b.Fatal(err)
			}
		}
	})
}
