package proxy

import (
	"crypto/sha256"
	"encoding/base64"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

// maxGroup is how many bytes a message group may have: less than maxMessageGroupSize of a proxy.
const maxGroup = 63

// GroupFor returns a message group that the proxy hashes to the wanted queue. The two numbers are the queue's index and the count
// of writable queues, as [Route.Place] returns them. GroupFor tries the key itself, and then the key with a growing number. A key
// that is not a valid group is replaced by its hash. The same arguments always give the same group, and different keys give
// different groups.
func GroupFor(key string, place, of int) string {
	if key != "" && isGroup(key) && bucket(key, of) == place {
		return key
	}
	if !isGroup(key + "~123456") {
		sum := sha256.Sum256([]byte(key))
		key = base64.RawURLEncoding.EncodeToString(sum[:18])
	}
	for n := 0; ; n++ { // ends soon, because all places are equally likely
		if group := key + "~" + strconv.Itoa(n); bucket(group, of) == place {
			return group
		}
	}
}

func isGroup(s string) bool {
	return len(s) <= maxGroup && strings.TrimSpace(s) != "" && IsPlain(s)
}

// IsPlain reports whether a text is free of control characters. A proxy allows them only in the body.
func IsPlain(s string) bool { return !strings.ContainsFunc(s, unicode.IsControl) }

// bucket returns the index of the queue that a proxy picks for a message group (SendMessageActivity). It applies Guava's
// consistentHash to Java's hashCode of the group.
func bucket(group string, of int) int {
	var hash int32
	for _, unit := range utf16.Encode([]rune(group)) {
		hash = 31*hash + int32(unit)
	}
	state, candidate := uint64(int64(hash)), 0 //nolint:gosec // as Java widens an int
	for {
		state = 2862933555777941757*state + 1
		next := float64(candidate+1) / (float64(int32(state>>33)+1) / (1 << 31)) //nolint:gosec // 31 bits
		if next >= float64(of) {
			return candidate
		}
		candidate = int(next)
	}
}
