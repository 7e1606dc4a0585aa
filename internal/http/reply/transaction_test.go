package reply

import (
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

func TestUsualSize(t *testing.T) {
	const maxSpare = 48
	at := time.Date(2026, 3, 1, 12, 30, 15, 123456000, time.UTC)

	for _, length := range []int{1, 36, 128} {
		text := strings.Repeat("x", length)
		delivered := &txn.Transaction{
			ID: text, Kind: text, ShardKey: text, Topic: text, Tag: text, MessageID: text,
			Route:  txn.Route{Queue: txn.Queue{Broker: text, ID: 15}, Selector: text, Reason: text},
			Result: []byte(`"` + text + `"`),
			State:  txn.StateCommitted, Delivery: txn.DeliveryDelivered,
			CreatedAt: at, DecidedAt: at, DeliveredAt: at,
		}

		size := len(AppendTransaction(nil, &access.Principal{}, delivered))
		if got := UsualSize(delivered); got < size || got > size+maxSpare {
			t.Errorf("texts of %d bytes: got %d, want %d to %d", length, got, size, size+maxSpare)
		}
	}
}
