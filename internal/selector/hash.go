package selector

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/txn"
)

// hash picks by FNV-1a 64 over the bytes of the shard key.
type hash struct{}

func (h *hash) Name() string { return TypeHash }

func (h *hash) Select(queues []txn.Queue, in txn.SelectorInput) (txn.Route, error) {
	n := len(queues)
	if n == 0 {
		return txn.Route{}, noQueueError()
	}

	i := int(fnv1a64(in.ShardKey) % uint64(n))
	reason := explain("fnv1a64(shard_key) mod ", n, " = ", i)

	return txn.Route{Queue: queues[i], Selector: TypeHash, Reason: reason}, nil
}

// explain returns the reason of a route that picks queue i of n. Each message needs
// one, and fmt.Sprintf would cost more than the choice itself.
func explain(formula string, n int, equals string, i int) string {
	return formula + strconv.Itoa(n) + equals + strconv.Itoa(i)
}

func fnv1a64(s string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(s)) // never fails

	return h.Sum64()
}

// javaHash picks the same queue as
// org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash, with
// the shard key as its argument, from the same list. The Java client
// also sorts a topic's queues by broker name and id, unless the topic has an
// order configuration (orderTopicConf) or is a static topic.
type javaHash struct {
	keyType string
}

// The types that the shard key can have in Java.
const (
	keyString = "string"
	keyLong   = "long"
	keyInt    = "int"
)

func buildJavaHash(_ Registry, spec Spec, _ int) (txn.Selector, []*OptionError) {
	keyType := cmp.Or(spec.KeyType, keyString)
	if !slices.Contains([]string{keyString, keyLong, keyInt}, keyType) {
		return nil, []*OptionError{OptionErrorf("/key_type", "must be string, long or int")}
	}

	return &javaHash{keyType: keyType}, nil
}

func (h *javaHash) Name() string { return TypeJavaHash }

func (h *javaHash) Select(queues []txn.Queue, in txn.SelectorInput) (txn.Route, error) {
	n := len(queues)
	if n == 0 {
		return txn.Route{}, noQueueError()
	}

	code, mistake := h.codeOf(in.ShardKey)
	if mistake != "" {
		return txn.Route{}, txn.Invalid(txn.FieldError{Pointer: "/shard_key", Message: mistake})
	}

	i := javaIndex(code, n)
	reason := explain("abs(hashCode(shard_key) mod ", n, ") = ", i)

	return txn.Route{Queue: queues[i], Selector: TypeJavaHash, Reason: reason}, nil
}

// codeOf returns the hashCode of the key in Java. A number must be written as Java
// prints it, because two spellings would be two keys with separate orders.
func (h *javaHash) codeOf(key string) (code int32, mistake string) {
	if h.keyType == keyString {
		if !utf8.ValidString(key) {
			return 0, "must be valid UTF-8: a Java string cannot hold it"
		}
		return hashCode(key), ""
	}

	bits := 64
	if h.keyType == keyInt {
		bits = 32
	}

	n, err := strconv.ParseInt(key, 10, bits)
	if err != nil || strconv.FormatInt(n, 10) != key {
		return 0, "must be a whole number of Java's type " + h.keyType + ", without a plus sign or leading zeros (key_type)"
	}

	if h.keyType == keyLong {
		n ^= n >> 32
	}
	return int32(n), "" //nolint:gosec // Java keeps the lower half, too
}

// javaIndex is the absolute value of Java's remainder, whose sign is that of
// the code. For negative codes, that differs from the mathematical modulo.
func javaIndex(code int32, n int) int {
	i := int(code) % n
	if i < 0 {
		return -i
	}
	return i
}

// hashCode is java.lang.String.hashCode. It uses UTF-16 code units, so a
// character beyond U+FFFF counts as two.
func hashCode(s string) int32 {
	var h int32
	for _, r := range s {
		if r > 0xFFFF {
			high, low := utf16.EncodeRune(r)
			h = 31*h + high
			r = low
		}
		h = 31*h + r
	}
	return h
}
