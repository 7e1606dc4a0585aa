package wire

import (
	"encoding/binary"
	"errors"
)

// The methods of the service apache.rocketmq.v2.MessagingService that are used.
const (
	methodRoute     = "/apache.rocketmq.v2.MessagingService/QueryRoute"
	methodSend      = "/apache.rocketmq.v2.MessagingService/SendMessage"
	methodHeartbeat = "/apache.rocketmq.v2.MessagingService/Heartbeat"
	methodEnd       = "/apache.rocketmq.v2.MessagingService/EndTransaction"
	methodTelemetry = "/apache.rocketmq.v2.MessagingService/Telemetry"
)

// clientProducer is ClientType.PRODUCER.
const clientProducer = 1

// record is an encoded protocol buffers message. As usual in that format, empty
// fields are left out.
type record []byte

// The wire types of protocol buffers.
const (
	wireVarint  = 0
	wireFixed64 = 1
	wireBytes   = 2
	wireFixed32 = 5
)

func (r record) tag(field, kind uint64) record { return binary.AppendUvarint(r, field<<3|kind) }

func (r record) text(field uint64, value string) record {
	if value == "" {
		return r
	}
	return r.part(field, []byte(value))
}

func (r record) number(field uint64, value int64) record {
	if value == 0 {
		return r
	}
	r = r.tag(field, wireVarint)
	return binary.AppendUvarint(r, uint64(value)) //nolint:gosec // protocol buffers use two's complement
}

// part adds bytes or a nested message, even if empty.
func (r record) part(field uint64, value []byte) record {
	return append(binary.AppendUvarint(r.tag(field, wireBytes), uint64(len(value))), value...)
}

var errWire = errors.New("the proxy's answer cannot be read")

// readVarint reads a number, and returns what follows it.
func readVarint(message []byte) (number uint64, rest []byte, err error) {
	number, n := binary.Uvarint(message)
	if n <= 0 {
		return 0, nil, errWire
	}
	return number, message[n:], nil
}

// readFields calls visit for each field of an encoded message. The field's
// value is in bytes or in number, depending on its wire type.
func readFields(message []byte, visit func(field uint64, bytes []byte, number int64) error) error {
	for len(message) > 0 {
		tag, rest, err := readVarint(message)
		if err != nil {
			return err
		}

		var bytes []byte
		var number, size uint64
		switch tag & 7 {
		case wireVarint:
			number, rest, err = readVarint(rest)
		case wireBytes:
			size, rest, err = readVarint(rest)
		case wireFixed64:
			size = 8
		case wireFixed32:
			size = 4
		default:
			err = errWire
		}
		if err != nil || size > uint64(len(rest)) {
			return errWire
		}

		if tag&7 == wireBytes {
			bytes = rest[:size:size]
		}
		message = rest[size:]

		if err := visit(tag>>3, bytes, int64(number)); err != nil { //nolint:gosec // protocol buffers use two's complement
			return err
		}
	}

	return nil
}

// readTexts copies fields of an encoded message into strings, by their numbers.
func readTexts(message []byte, into map[uint64]*string) error {
	return readFields(message, func(field uint64, bytes []byte, _ int64) error {
		if text := into[field]; text != nil {
			*text = string(bytes)
		}
		return nil
	})
}
