package wire

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

// maxGroupBytes is how many bytes a message group may have: less than
// maxMessageGroupSize of a proxy.
const maxGroupBytes = 63

// maxTries limits the average number of groups that [GroupFor] tries, which
// then takes a few milliseconds.
const maxTries = 1 << 16

// Place is the index of a queue among a topic's writable queues, and the count
// of these.
type Place struct{ Index, Count int }

// Receives reports whether a proxy sends the messages of the group to this place.
func (p Place) Receives(group string) bool { return bucket(javaHash(0, group), p.Count) == p.Index }

// Fit reports whether [GroupFor] can find one group for all places. When the
// count of queues grows, a proxy's hash either keeps a group's index, or moves
// the group to one of the added indexes.
func Fit(places ...Place) bool {
	counts := make(map[int]int, len(places)) // the largest count for each index
	for _, p := range places {
		for _, other := range places {
			if other.Count >= p.Count && other.Index != p.Index && other.Index < p.Count {
				return false
			}
		}
		counts[p.Index] = max(counts[p.Index], p.Count)
	}

	tries := 1
	for _, count := range counts {
		tries *= count
		if tries > maxTries {
			return len(counts) == 1
		}
	}

	return true
}

// GroupFor returns a message group that the proxy hashes to the wanted queue.
// The places are those that the queue has in each route that the proxy may use,
// and they must [Fit]. GroupFor tries the key itself, and then the key with a
// growing number. A key that is not a valid group is replaced by its hash. The
// same arguments always give the same group, and different keys give different
// groups.
func GroupFor(key string, places ...Place) string {
	reachesAll := func(hash int32) bool {
		return !slices.ContainsFunc(places, func(p Place) bool { return bucket(hash, p.Count) != p.Index })
	}

	if key != "" && isValidGroup(key) && reachesAll(javaHash(0, key)) {
		return key
	}

	if !isValidGroup(key + "~1234567") {
		sum := sha256.Sum256([]byte(key))
		key = base64.RawURLEncoding.EncodeToString(sum[:18])
	}

	prefix := javaHash(0, key+"~")
	for n := 0; ; n++ { // ends soon, because all places are equally likely
		if number := strconv.Itoa(n); reachesAll(javaHash(prefix, number)) {
			return key + "~" + number
		}
	}
}

func isValidGroup(s string) bool {
	return len(s) <= maxGroupBytes && strings.TrimSpace(s) != "" && IsPlain(s)
}

// IsPlain reports whether a text is free of control characters. A proxy allows
// them only in the body.
func IsPlain(s string) bool { return !strings.ContainsFunc(s, unicode.IsControl) }

// javaHash continues Java's hashCode of a string, whose start has the given
// hash, with more text.
func javaHash(hash int32, text string) int32 {
	for _, unit := range utf16.Encode([]rune(text)) {
		hash = 31*hash + int32(unit)
	}
	return hash
}

// bucket returns the index of the queue that a proxy picks for the hash of a
// message group (SendMessageActivity). It is Guava's consistentHash.
func bucket(hash int32, count int) int {
	state := uint64(int64(hash)) //nolint:gosec // as Java widens an int
	candidate := 0
	for {
		state = 2862933555777941757*state + 1
		next := float64(candidate+1) / (float64(int32(state>>33)+1) / (1 << 31)) //nolint:gosec // 31 bits
		if next >= float64(count) {
			return candidate
		}
		candidate = int(next)
	}
}
