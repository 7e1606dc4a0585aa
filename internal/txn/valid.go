package txn

import (
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// This file defines a valid message for every way in. The SQL function
// txsvc.publish repeats the rules, because it runs without the service, and
// TestPublishAgrees compares the two.

// Limits of a message. MaxMessageSize is the broker's default maxMessageSize.
// MaxPropertiesSize bounds labels, id and shard key together. MaxIDLength is
// for the id as the client knows it.
const (
	MaxIDLength       = 255
	MaxFullIDLength   = MaxIDLength + 1 + 63 // with a tenant
	MaxShardKeyLength = 255
	MaxMessageSize    = 4 << 20
	MaxPropertiesSize = storedPropertiesSize - ownPropertiesSize
	// MaxSelectorArgSize bounds, in bytes of JSON, a selector_arg that is
	// stored with its message. txsvc.publish measures the text that PostgreSQL
	// prints.
	MaxSelectorArgSize = 32 << 10

	maxTagSize   = 127
	maxTopicSize = 127
	maxTraceSize = 255
	// storedPropertiesSize is the limit of the broker's message format, a
	// signed 16-bit length. A broker adds properties to each copy of a half
	// message. If a copy does not fit, the broker stops its check-backs for all
	// producer groups.
	storedPropertiesSize = 32767
	// brokerPropertiesSize is an upper bound, in bytes, of the properties that
	// the connection and the broker add, without the names of topic and
	// producer group. About 200 bytes of it are for the name of the cluster.
	brokerPropertiesSize = 512
	// ownPropertiesSize is an upper bound, in bytes, of all properties that are
	// added to a message of the service.
	ownPropertiesSize = 2048
	// maxLateBody bounds a body that is not the request's payload, such as a
	// result or the payload of a decision. It leaves room for the largest
	// possible properties.
	maxLateBody = MaxMessageSize - storedPropertiesSize
)

// Default limits of a proxy (ProxyConfig). The size is that of all properties,
// the tag and the keys together.
const (
	ProxyDelay          = 24 * time.Hour // how far in the future a message can be delivered
	proxyPropertiesSize = 16 << 10
	maxProxyProperties  = 128
)

// Labels are the parts of a message, other than its body, that a client may give.
type Labels struct {
	Tag        string
	Keys       []string
	Properties map[string]string
}

// LabelMemory returns about the bytes that decoded keys and properties take
// beyond their texts. For short ones, that is many times their size.
func LabelMemory(keys []string, properties map[string]string) int {
	const perKey, perProperty = 32, 96
	return len(keys)*perKey + len(properties)*perProperty
}

// Limits are the bounds that differ between the ways in.
type Limits struct {
	properties int // bytes of labels, id and shard key
	size       int // bytes of the body, and in the service also of the properties
	// library turns off the rules that only the service needs, for its tables
	// and its API. The rules of RocketMQ remain.
	library bool
}

// ImmediateLimits returns the limits of a message that the service sends before
// it answers.
func ImmediateLimits() Limits { return Limits{properties: MaxPropertiesSize, size: MaxMessageSize} }

// AfterCommitLimits returns the limits of a message that the service sends after its
// transaction has committed. Such a message fits into MaxMessageSize with all
// added properties, because nobody could be told of a refusal.
func AfterCommitLimits() Limits {
	return Limits{properties: MaxPropertiesSize, size: MaxMessageSize - ownPropertiesSize}
}

// LibraryLimits returns the limits of package producer, for brokers that take
// bodies of maxBody bytes.
func LibraryLimits(topic, group string, maxBody int) Limits {
	return Limits{
		properties: storedPropertiesSize - brokerPropertiesSize - len(topic) - len(group),
		size:       maxBody,
		library:    true,
	}
}

// Validity is the result of [Message.Check]. The zero value means that the
// message is valid.
type Validity struct {
	Errors []FieldError // with pointers such as /shard_key, /keys/1 or /body
	// Size and Most are set if the message is too large: its size and the
	// limit, in bytes. Wrong is empty then.
	Size, MaxSize int
}

// TooLarge reports whether the message is larger than the limit.
func (v *Validity) TooLarge() bool { return v.Size > v.MaxSize }

// Check returns the mistakes in a message. TxID must be the id as the client
// chose it, without a tenant, and empty if the id is generated. A bad trace
// context is no mistake; see [Message.Trace]. The service's topics are checked
// with its configuration.
func (m *Message) Check(l Limits) Validity {
	size, tooMany := m.propertiesSize(l) // first, to limit the work of the other checks
	if tooMany != nil {
		return Validity{Errors: []FieldError{*tooMany}}
	}

	if l.library {
		size = 0 // brokers apply their limit to the body alone
	}
	size += len(m.Body)
	if size > l.size {
		return Validity{Size: size, MaxSize: l.size}
	}

	c := checker{library: l.library}
	if l.library {
		if problem := checkSendable(m.Topic); problem != "" {
			c.add("/topic", "%s", problem)
		}
	}
	c.id(m.TxID)
	c.shardKey(m.ShardKey)
	if len(m.Body) == 0 {
		c.add("/body", "must not be empty: RocketMQ has no empty messages")
	}
	c.tag(m.Tag)
	c.keys(m.Keys)
	c.properties(m.Properties)
	c.text("/parent", m.Parent)

	return Validity{Errors: c.fieldErrors}
}

// propertiesSize returns the bytes that labels, id and shard key take among the
// properties. If they are too many, the error points to the largest field.
func (m *Message) propertiesSize(l Limits) (int, *FieldError) {
	keys := 0
	propertiesSize := 0
	for _, key := range m.Keys {
		keys += storedSize(key) + 1
	}
	for name, value := range m.Properties {
		propertiesSize += storedSize(name) + storedSize(value) + 2
	}

	longParent := max(0, len(m.Parent)-MaxFullIDLength) // ownPropertiesSize has room for the id of a transaction
	size := len(m.TxID) + storedSize(m.ShardKey) + storedSize(m.Tag) + keys + propertiesSize + longParent
	if l.library {
		size += len(m.Traceparent) // ownPropertiesSize has room for it, and brokerPropertiesSize has not
	}
	if size <= l.properties {
		return size, nil
	}

	pointer := "/properties"
	id := ""
	if keys > propertiesSize {
		pointer = "/keys"
	}
	if m.Kind != "" {
		id = ", id"
	}

	return size, &FieldError{
		pointer,
		fmt.Sprintf("properties, keys, tag%s and shard key have %d bytes together, at most %d are allowed",
			id, size, l.properties),
	}
}

// HasRoomFor reports whether the message stays within the limits of every way
// in if it gets one more property. The limits do not count such a property, so
// it must be one that the message can go without.
func (m *Message) HasRoomFor(name, value string) bool {
	l := AfterCommitLimits() // the narrowest limits
	size, _ := m.propertiesSize(l)
	size += len(name) + storedSize(value) + 2
	return size <= l.properties && size+len(m.Body) <= l.size
}

// storedSize returns the most bytes that a broker stores for a text. It
// replaces bytes that are not UTF-8 with U+FFFD, which has three.
func storedSize(text string) int {
	if utf8.ValidString(text) {
		return len(text)
	}
	return len(string([]rune(text)))
}

// CarriedTrace returns the trace context if a message can carry it, and "" if it
// is too long or is not printable ASCII. A bad trace context must never stop a
// message.
func CarriedTrace(traceparent string) string {
	if len(traceparent) > maxTraceSize ||
		strings.ContainsFunc(traceparent, func(r rune) bool { return r < ' ' || r > '~' }) {
		return ""
	}
	return traceparent
}

// CheckProxied returns the reasons for which a proxy refuses a message that
// brokers take. TxID must be the full id.
func (m *Message) CheckProxied() []FieldError {
	const noControlCharacters = "must not have control characters behind a proxy"
	var errs fieldErrors

	isBlank := m.Tag != "" && strings.TrimFunc(m.Tag, isJavaSpace) == ""
	if strings.Contains(m.Tag, "|") || hasControl(m.Tag) || isBlank {
		errs.add("/tag", "must have neither | nor control characters behind a proxy, and not only spaces")
	}

	if hasControl(m.ShardKey) {
		errs.add("/shard_key", noControlCharacters)
	}
	if slices.ContainsFunc(m.Keys, hasControl) {
		errs.add("/keys", noControlCharacters)
	}
	for name, value := range m.Properties {
		if hasControl(name) || hasControl(value) {
			errs.add("/properties", noControlCharacters)
			break
		}
	}
	if hasControl(m.Parent) {
		errs.add("/parent", noControlCharacters)
	}

	if !m.fitsProxy("") {
		errs.add("/properties", "are too many: a proxy takes %d properties, and %d bytes of them, tag and keys",
			maxProxyProperties, proxyPropertiesSize)
	}

	return errs
}

// TraceFitsProxy reports whether a proxy has room for the trace context. If
// not, the message goes without it.
func (m *Message) TraceFitsProxy() bool { return m.fitsProxy(m.Traceparent) }

// fitsProxy counts the properties as a proxy does, with those that the service adds.
func (m *Message) fitsProxy(trace string) bool {
	count := 0
	size := len(m.Tag) + len(m.TxID) // the id is also the first key
	add := func(name, value string) {
		if value != "" {
			count++
			size += len(name) + len(value)
		}
	}

	add("SHARDING_KEY", m.ShardKey)
	add("TX_ID", m.TxID)
	add("TX_KIND", m.Kind)
	add("TX_PARENT", m.Parent)
	add("traceparent", trace)
	for name, value := range m.Properties {
		add(name, value)
	}
	for _, key := range m.Keys {
		size += len(key)
	}

	return count <= maxProxyProperties && size <= proxyPropertiesSize
}

func hasControl(text string) bool { return strings.ContainsFunc(text, unicode.IsControl) }

// isJavaSpace is Java's Character.isWhitespace without the control characters.
// Java 8 also counts U+180E.
func isJavaSpace(r rune) bool {
	isNoBreak := r == '\u00a0' || r == '\u2007' || r == '\u202f'
	return r == '\u180e' || unicode.Is(unicode.Z, r) && !isNoBreak
}

// IsID reports whether a transaction can have this id, as the client knows it.
func IsID(id string) bool {
	isUnprintable := func(r rune) bool { return r <= ' ' || r > '~' }
	return id != "" && len(id) <= MaxIDLength && !strings.ContainsFunc(id, isUnprintable)
}

// CheckShardKey returns the mistakes in a shard key at /shard_key.
func CheckShardKey(key string) []FieldError {
	var c checker
	c.shardKey(key)
	return c.fieldErrors
}

// CheckTag returns the mistakes in a tag at /tag.
func CheckTag(tag string) []FieldError {
	var c checker
	c.tag(tag)
	return c.fieldErrors
}

// checker collects the mistakes in the fields of a message.
type checker struct {
	fieldErrors
	library bool // see Limits
}

func (c *checker) id(id string) {
	if len(id) > MaxIDLength {
		c.add("/id", "has %d characters, at most %d are allowed", len(id), MaxIDLength)
	}
	if id == "." || id == ".." {
		c.add("/id", "must not be . or ..: clients take these out of a path (RFC 3986, section 5.2.4), "+
			"and could not ask for the transaction")
	}

	for i := range len(id) {
		if id[i] <= ' ' || id[i] > '~' {
			c.add("/id", "must be printable ASCII without spaces; character %d is not", i+1)
			return
		}
	}
}

func (c *checker) shardKey(key string) {
	switch n := utf8.RuneCountInString(key); {
	case c.library:
	case n == 0:
		c.add("/shard_key", "is required and must not be empty")
	case n > MaxShardKeyLength:
		c.add("/shard_key", "has %d characters, at most %d are allowed", n, MaxShardKeyLength)
	}
	c.text("/shard_key", key)
}

// tag refuses only ASCII spaces at the ends, because RocketMQ trims no others
// from the tags of a subscription.
func (c *checker) tag(tag string) {
	if !c.library && len(tag) > maxTagSize {
		c.add("/tag", "has %d bytes, at most %d are allowed", len(tag), maxTagSize)
	}

	if !c.library && !canSubscribeTo(tag) {
		c.add("/tag", "must not contain ||, begin or end with a space, or be *: consumers could not subscribe to it")
	}

	c.text("/tag", tag)
}

// canSubscribeTo reports whether a consumer's subscription can name the tag.
func canSubscribeTo(tag string) bool {
	return !strings.Contains(tag, "||") && strings.Trim(tag, " \t\n\v\f\r") == tag && tag != "*"
}

func (c *checker) keys(keys []string) {
	for i, key := range keys {
		pointer := "/keys/" + strconv.Itoa(i)
		if !c.library && (key == "" || strings.ContainsAny(key, " \t\r\n")) {
			c.add(pointer, "must not be empty or contain spaces: RocketMQ separates keys with them")
		}
		c.text(pointer, key)
	}
}

// SortedNames returns the names of a message's properties in order.
func SortedNames(properties map[string]string) []string {
	if len(properties) == 0 { // sorting allocates even for an empty map
		return nil
	}
	return slices.Sorted(maps.Keys(properties))
}

func (c *checker) properties(properties map[string]string) {
	for _, name := range SortedNames(properties) {
		pointer := string(jsontext.Pointer("/properties").AppendToken(name))
		value := properties[name]
		switch {
		case whyReserved(name) != "":
			c.add(pointer, "the name %s is reserved: %s", name, whyReserved(name))
		case c.library && value == "":
			continue // the property is not sent
		case name == "":
			c.add(pointer, "a property needs a name")
		case value == "":
			c.add(pointer, "must not be empty: RocketMQ drops properties without a value")
		}

		c.text(pointer, name)
		c.text(pointer, value)
	}
}

// text refuses the separators of RocketMQ's properties. In the service it also
// refuses \x00, which PostgreSQL's text cannot hold.
func (c *checker) text(pointer, text string) {
	switch {
	case c.library && hasSeparator(text):
		c.add(pointer, "must not contain the characters U+0001 or U+0002")
	case !c.library && strings.ContainsAny(text, "\x00\x01\x02"):
		c.add(pointer, "must not contain the characters U+0000, U+0001 or U+0002")
	}
}

// hasSeparator reports whether a text has one of the characters that separate
// the properties of a message.
func hasSeparator(text string) bool { return strings.ContainsAny(text, "\x01\x02") }
