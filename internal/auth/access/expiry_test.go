package access_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/auth/access"
)

func TestExpiries(t *testing.T) {
	// day returns a day of one month. Day 0 stands for no time.
	day := func(n int) time.Time {
		if n == 0 {
			return time.Time{}
		}
		return time.Date(2030, time.May, n, 0, 0, 0, 0, time.UTC)
	}
	key := func(name string, created, expires int) access.Key {
		return access.Key{
			Principal: access.Principal{Name: name, Expires: day(expires)},
			Hash:      access.HashOf(fmt.Sprint(name, created, expires)),
			Created:   day(created),
		}
	}

	var file, database, unread access.Keyring
	file.Set([]access.Key{
		key("alone", 1, 10),
		key("endless", 1, 0),
		key("rotated", 1, 10), key("rotated", 9, 18),
		key("rotated at once", 1, 10), key("rotated at once", 1, 20),
		key("rotated by hand", 1, 10), key("rotated by hand", 0, 20),
		key("rotated to endless", 1, 10), key("rotated to endless", 2, 0),
		key("rotated to shorter", 1, 0), key("rotated to shorter", 2, 5),
		key("moved", 1, 10),
	})
	database.Set([]access.Key{key("moved", 2, 30)})
	authenticator := access.Authenticator{Keyrings: []*access.Keyring{&file, &database, &unread}}

	want := []access.Expiry{
		{Name: "alone", At: day(10)},
		{Name: "moved", At: day(30)},
		{Name: "rotated", At: day(18)},
		{Name: "rotated at once", At: day(20)},
		{Name: "rotated by hand", At: day(20)},
		{Name: "rotated to shorter", At: day(5)},
	}
	if diff := cmp.Diff(authenticator.Expiries(), want); diff != "" {
		t.Errorf("(-got +want)\n%s", diff)
	}

	for today, want := range map[int]bool{5: false, 7: true, 21: true} {
		if got := (access.Expiry{At: day(20)}).IsNear(day(today)); got != want {
			t.Errorf("an expiry on day 20, on day %d: got near %t, want %t", today, got, want)
		}
	}
}
