package remoting

import (
	"fmt"
	"slices"
	"strings"
)

// Names of RocketMQ's own message properties (MessageConst).
const (
	PropKeys        = "KEYS"
	PropTags        = "TAGS"
	PropUniqKey     = "UNIQ_KEY"
	PropShardingKey = "SHARDING_KEY"
	PropPrepared    = "TRAN_MSG"
	PropGroup       = "PGROUP"
	PropRealTopic   = "REAL_TOPIC"
	PropRealQueue   = "REAL_QID"
	PropCheckTimes  = "TRANSACTION_CHECK_TIMES"
	PropImmunity    = "CHECK_IMMUNITY_TIME_IN_SECONDS"
	PropDelay       = "DELAY"            // the delay level, counted from 1
	PropDeliverAt   = "TIMER_DELIVER_MS" // milliseconds since 1970
)

// PropMessageGroup is the property that clients of RocketMQ 5 show as the
// message group.
const PropMessageGroup = "__SHARDINGKEY"

// maxProperties is the largest length of all properties, in bytes. The broker
// stores it as a signed 16-bit number.
const maxProperties = 1<<15 - 1

// halfReservedBytes is the room, in bytes, for the properties that the client and the
// broker add to a half message and its copies, without the names of topic and
// producer group. If a copy does not fit, the broker stops its check-backs for
// all producer groups.
const halfReservedBytes = 400

// Property is one property of a message.
type Property struct{ Name, Value string }

// Properties are a message's properties in the order in which they are sent.
type Properties []Property

// Get returns a property's value, or "" if the property is missing. As in
// RocketMQ, the last one counts if several have the same name.
func (p Properties) Get(name string) string {
	for _, property := range slices.Backward(p) {
		if property.Name == name {
			return property.Value
		}
	}
	return ""
}

// check returns the reason why p cannot be sent. RocketMQ silently drops a
// property with an empty name or value, and a separator inside would end it
// early. added is the size of the properties that are added later.
func (p Properties) check(added int) error {
	size := added
	for i := range p {
		if p[i].Name == "" || p[i].Value == "" {
			return fmt.Errorf("%w: property %q is empty", ErrInvalid, p[i].Name)
		}
		if hasSeparator(p[i].Name) || hasSeparator(p[i].Value) {
			return fmt.Errorf("%w: property %q has a separator in it", ErrInvalid, p[i].Name)
		}
		size += len(p[i].Name) + len(p[i].Value) + 2
	}

	if size > maxProperties {
		return fmt.Errorf("%w: properties of %d bytes", ErrInvalid, size)
	}
	return nil
}

func hasSeparator(s string) bool {
	return strings.IndexByte(s, 1) >= 0 || strings.IndexByte(s, 2) >= 0
}

// Encode returns the properties in the format of the protocol: name \x01 value
// \x02 and so on.
func (p Properties) Encode() string { return string(p.appendTo(nil)) }

func (p Properties) appendTo(b []byte) []byte {
	for i := range p {
		b = append(append(b, p[i].Name...), 1)
		b = append(append(b, p[i].Value...), 2)
	}
	return b
}

// ParseProperties reads the format of Encode. Like RocketMQ, it skips parts
// that are not a name and a value, and the last separator may be missing.
func ParseProperties(s string) Properties {
	var list Properties
	for s != "" {
		var pair string
		pair, s, _ = strings.Cut(s, "\x02")
		name, value, ok := strings.Cut(pair, "\x01")
		if !ok || name == "" || value == "" {
			continue
		}

		if list == nil {
			list = make(Properties, 0, strings.Count(s, "\x02")+1)
		}
		list = append(list, Property{Name: name, Value: value})
	}

	return list
}
