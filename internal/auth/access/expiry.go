package access

import (
	"maps"
	"slices"
	"time"
)

// expiryNotice is how long before its expiry a key is reported. The alert
// TxsvcKeyExpires has the same time.
const expiryNotice = 14 * 24 * time.Hour

// Expiry says from when the clients of a key's name get 401.
type Expiry struct {
	Name string
	At   time.Time
}

// IsNear reports whether the key expires within two weeks, or has expired.
func (e Expiry) IsNear(now time.Time) bool { return e.At.Sub(now) < expiryNotice }

// Expiries returns the expiry of each name that has one, sorted by name. After
// a rotation, only the successor counts.
func (a *Authenticator) Expiries() (expiries []Expiry) {
	byName := make(map[string][]*Key)
	for _, keyring := range a.Keyrings {
		if set := keyring.keys.Load(); set != nil {
			for _, k := range set.keys {
				byName[k.Name] = append(byName[k.Name], k)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if at := lastExpiry(byName[name]); !at.IsZero() {
			expiries = append(expiries, Expiry{Name: name, At: at})
		}
	}

	return expiries
}

// lastExpiry returns the expiry of the newest key, or zero if it has none. Keys
// that somebody wrote into the file may have no time of creation. Each of them
// may be the newest, so the one that lasts longest counts.
func lastExpiry(keys []*Key) (last time.Time) {
	newest := slices.MaxFunc(keys, func(a, b *Key) int { return a.Created.Compare(b.Created) })

	for _, k := range keys {
		switch isReplaced := !k.Created.IsZero() && k.Created.Before(newest.Created); {
		case isReplaced:
		case k.Expires.IsZero():
			return time.Time{}
		case k.Expires.After(last):
			last = k.Expires
		}
	}

	return last
}
