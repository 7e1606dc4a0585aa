package remoting

import (
	"slices"
	"testing"
)

func TestDecodePositions(t *testing.T) {
	want := []QueuePosition{{Topic: "orders", Queue: 3, Offset: 7, End: 9, LastReadAt: 1700}, {Topic: "%RETRY%g", End: 1}}

	for name, body := range map[string]string{
		"objects as keys": `{"consumeTps":0.0,"offsetTable":{{"brokerName":"a","queueId":3,"topic":"orders"}:` +
			`{"brokerOffset":9,"consumerOffset":7,"lastTimestamp":1700},{"brokerName":"a","queueId":0,"topic":"%RETRY%g"}:` +
			`{"brokerOffset":1,"consumerOffset":0}}}`,
		"strings as keys": `{"offsetTable":{"{\"queueId\":3,\"topic\":\"orders\"}":` +
			`{"brokerOffset":9,"consumerOffset":7,"lastTimestamp":1700},"{\"queueId\":0,\"topic\":\"%RETRY%g\"}":` +
			`{"brokerOffset":1,"consumerOffset":0}},"consumeTps":0.0}`,
	} {
		if got, err := decodePositions([]byte(body)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %+v (%v), want %+v", name, got, err, want)
		}
	}

	if got, err := decodePositions([]byte(`{"consumeTps":0.0,"offsetTable":{}}`)); err != nil || len(got) > 0 {
		t.Errorf("an empty table: got %+v (%v), want no position", got, err)
	}
}

func FuzzDecodePositions(f *testing.F) {
	f.Add([]byte(`{"offsetTable":{{"queueId":3,"topic":"orders"}:{"brokerOffset":9,"consumerOffset":7}}}`))

	f.Fuzz(func(t *testing.T, body []byte) {
		if got, err := decodePositions(body); err != nil && got != nil {
			t.Errorf("got %+v beside the error %v, want no position", got, err)
		}
	})
}
