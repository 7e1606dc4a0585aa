package access

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A key is "txsvc_", then 256 random bits in base 62 (43 characters), then the
// CRC-32 of everything before it in base 62 (6 characters). The prefix and the
// checksum let scanners for secrets find keys in files and logs, without false
// alarms.
const (
	keyPrefix      = "txsvc_"
	secretLength   = 43
	checksumLength = 6
)

// NewKey returns a new random API key.
func NewKey() string {
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // never fails

	body := keyPrefix + base62(new(big.Int).SetBytes(secret[:]), secretLength)
	return body + checksum(body)
}

func checksum(body string) string {
	return base62(big.NewInt(int64(crc32.ChecksumIEEE([]byte(body)))), checksumLength)
}

func base62(n *big.Int, length int) string {
	digits := n.Text(62)
	return strings.Repeat("0", length-len(digits)) + digits
}

// Hash is the SHA-256 of a key. The service stores only the hash. A key has 256
// random bits, so a slow hash function would not make it safer.
type Hash [sha256.Size]byte

// HashOf returns the hash of a key.
func HashOf(key string) Hash {
	var room [128]byte // keeps the copy of a key off the heap
	return sha256.Sum256(append(room[:0], key...))
}

// ParseHash reads a hash in the format of String.
func ParseHash(text string) (Hash, error) {
	var h Hash
	raw, err := hex.DecodeString(text)
	if err != nil || len(raw) != len(h) || text != strings.ToLower(text) {
		return h, errors.New("must be the SHA-256 of a key, as 64 hexadecimal digits in lower case")
	}

	return Hash(raw), nil
}

// String returns the hash in hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Key is what the service stores about a key. The key itself is not stored.
type Key struct {
	Principal
	Hash    Hash
	Created time.Time
}

// Valid reports whether the key has not expired.
func (k *Key) Valid(now time.Time) bool { return k.Expires.IsZero() || now.Before(k.Expires) }

// Problem is a mistake in one field of a key. It does not repeat the value,
// because somebody may have put a secret there by mistake.
type Problem struct {
	Field   string // name, scopes, kinds, topics, tenant or expires
	Message string
}

// Error returns field and message.
func (p *Problem) Error() string { return p.Field + ": " + p.Message }

const (
	maxNameLength = 100 // bytes
	maxListLength = 1000
)

var tenantPattern = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// CheckName returns the mistake in the name of a key, or nil.
func CheckName(name string) *Problem {
	isUnprintable := func(r rune) bool { return r <= ' ' || r > '~' }
	if name == "" || len(name) > maxNameLength || strings.ContainsFunc(name, isUnprintable) {
		return &Problem{"name", fmt.Sprintf("must be 1 to %d printable ASCII characters without spaces", maxNameLength)}
	}
	return nil
}

// CheckTenant returns the mistake in the name of a tenant, or nil. The empty
// name is valid and means that there is no tenant.
func CheckTenant(tenant string) *Problem {
	if tenant != "" && !tenantPattern.MatchString(tenant) {
		return &Problem{"tenant", "must be 1 to 63 characters of a-z 0-9 . _ - and begin with a letter or a digit"}
	}
	return nil
}

// CheckScopes returns the mistake in the scopes of a key, or nil.
func CheckScopes(scopes []Scope) *Problem {
	if len(scopes) == 0 {
		return &Problem{"scopes", "is required; the scopes are " + scopeNames()}
	}

	for _, scope := range scopes {
		if !slices.Contains(Scopes(), scope) {
			return &Problem{"scopes", "has an unknown scope; the scopes are " + scopeNames()}
		}
	}

	return nil
}

func scopeNames() string {
	var names []string
	for _, scope := range Scopes() {
		names = append(names, string(scope))
	}
	return strings.Join(names, ", ")
}

// CheckList returns the mistake in the names of the kinds or topics that a key
// may use, or nil.
func CheckList(field string, names []string) *Problem {
	if len(names) > maxListLength {
		return &Problem{field, fmt.Sprintf("has more than %d names", maxListLength)}
	}

	for _, name := range names {
		if name == "" || len(name) > 255 {
			return &Problem{field, "has a name that is empty or longer than 255 bytes"}
		}
	}

	return nil
}

// Check returns the first mistake in the key, or nil.
func (k *Key) Check() error {
	problems := []*Problem{
		CheckName(k.Name),
		CheckScopes(k.Scopes),
		CheckList("kinds", k.Kinds),
		CheckList("topics", k.Topics),
		CheckTenant(k.Tenant),
	}

	for _, p := range problems {
		if p != nil {
			return p
		}
	}

	return nil
}

// maxKeysPerName is the largest number of valid keys with one name: the current one
// and its successor.
const maxKeysPerName = 2

// Add adds a key. A name has one valid key, or two during a rotation: both are
// valid until every client uses the new one. With rotate, the new key gets the
// rights and limits of the newest key with this name, and also its lifetime
// unless k has an expiry of its own.
func Add(keys []Key, k Key, rotate bool, now time.Time) ([]Key, Key, error) {
	var valid []Key
	for _, other := range keys {
		if other.Name == k.Name && other.Valid(now) {
			valid = append(valid, other)
		}
	}

	switch {
	case !rotate && len(valid) > 0:
		return nil, k, fmt.Errorf("a valid key named %s exists: --rotate adds a key with the same rights, "+
			"and txsvc keys revoke %s --old then revokes the old key", k.Name, k.Name)
	case rotate && len(valid) == 0:
		return nil, k, fmt.Errorf("there is no valid key named %s to rotate", k.Name)
	case len(valid) >= maxKeysPerName:
		return nil, k, fmt.Errorf("there are already %d valid keys named %s: "+
			"txsvc keys revoke %s --old revokes all but the newest", len(valid), k.Name, k.Name)
	case rotate:
		previous := newest(valid)
		expires := k.Expires
		if expires.IsZero() {
			expires = previous.renewedExpiry(k.Created)
		}

		k.Principal = previous.Principal
		k.Expires = expires
	}

	if err := k.Check(); err != nil {
		return nil, k, err
	}

	return append(slices.Clone(keys), k), k, nil
}

// renewedExpiry returns when a successor that is created now expires, if it
// lives as long as this key. A key that somebody wrote into the file may have
// no time of creation. Its lifetime is unknown, so the successor keeps its date.
func (k *Key) renewedExpiry(now time.Time) time.Time {
	if k.Expires.IsZero() || k.Created.IsZero() || k.Created.After(now) {
		return k.Expires
	}
	return now.Add(k.Expires.Sub(k.Created))
}

// Revoke removes the keys with this name: all of them, or, with old, all but
// the newest. It fails if there is nothing to remove.
func Revoke(keys []Key, name string, old bool) ([]Key, error) {
	var named []Key
	for _, k := range keys {
		if k.Name == name {
			named = append(named, k)
		}
	}

	var keep Hash
	if old && len(named) > 0 {
		keep = newest(named).Hash
	}
	rest := slices.DeleteFunc(slices.Clone(keys), func(k Key) bool { return k.Name == name && k.Hash != keep })

	switch {
	case len(named) == 0:
		return nil, fmt.Errorf("there is no key named %s", name)
	case len(rest) == len(keys):
		return nil, fmt.Errorf("there is only one key named %s; omit --old to revoke it", name)
	}

	return rest, nil
}

// newest returns the newest key. If several have the same time, it is the last
// of them in the list.
func newest(keys []Key) Key {
	last := keys[0]
	for _, k := range keys[1:] {
		if !k.Created.Before(last.Created) {
			last = k
		}
	}

	return last
}
