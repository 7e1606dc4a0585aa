package wire

import (
	"reflect"
	"testing"
)

// FuzzReadCommand: no bytes make the reader panic, and a check-back keeps the
// ids of its message.
func FuzzReadCommand(f *testing.F) {
	f.Add([]byte{}, "orders", "7F00", "txsvc@host")
	f.Add([]byte(record{}.part(5, record{}.part(1, []byte{0x12, 0x7f}))), "", "", "")

	f.Fuzz(func(t *testing.T, raw []byte, topic, id, host string) {
		_, _ = readCommand(raw)

		properties := map[string]string{"TX_ID": id}
		m := Message{Topic: topic, UniqKey: id, BornHost: host, Properties: properties, Body: raw}
		got, err := readCommand(record{}.part(5, record{}.part(1, m.record("namespace")).text(2, id+"t")))

		want := &Checkback{
			Half:       Half{Topic: topic, UniqKey: id, TransactionID: id + "t", FromCheck: true},
			BornHost:   host,
			Properties: properties,
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	})
}
