package rocketmq

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
)

// The shard key is also the message group, unless that would make a valid
// message too large for a broker.
func TestMessageGroup(t *testing.T) {
	t.Parallel()

	key := strings.Repeat("k", txn.MaxShardKeyLength)
	for name, tt := range map[string]struct {
		m    txn.Message
		want string
	}{
		"usual":        {txn.Message{ShardKey: key, Body: []byte("x")}, key},
		"no shard key": {txn.Message{Body: []byte("x")}, ""},
		"largest body": {txn.Message{ShardKey: key, Body: make([]byte, txn.MaxMessageSize-len(key))}, ""},
		"largest properties": {
			txn.Message{
				ShardKey:   key,
				Properties: map[string]string{"p": strings.Repeat("x", txn.MaxPropertiesSize-len(key)-3)},
			},
			"",
		},
	} {
		if got := Properties(&tt.m).Get("__SHARDINGKEY"); got != tt.want {
			t.Errorf("%s: got the group %q, want %q", name, got, tt.want)
		}
	}
}
