//go:build full || long

package producer_test

import (
	"context"
	"testing"
	"time"

	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// A commit whose request or reply is lost makes the message visible exactly once.
func TestLostCommit(t *testing.T) {
	t.Parallel()

	for _, lost := range []string{"request", "reply"} {
		t.Run(lost, func(t *testing.T) {
			t.Parallel()

			var wire *network
			l := &listener{
				execute: func(*producer.Message, any) producer.State {
					wire.losing(lost).Store(true)
					return producer.Commit
				},
				check: func(*producer.Message) producer.State { return producer.Commit },
			}

			s := newShop(t, stacktest.Shared(t).Nameservers, l)
			wire = s.newNetwork(passAtOnce)
			s.config.NameServers = []string{wire.nameserver.Addr()}
			p := s.open()

			r, err := p.SendInTransaction(t.Context(), s.message("x"), producer.Hash(), "k", nil)
			if err != nil || r.State != producer.Commit || r.Visible {
				t.Fatalf("got %+v, %v, want it committed and not known to be visible", r, err)
			}

			wire.losing(lost).Store(false)
			wire.broker.Cut() // the stream cannot be parsed after lost bytes

			ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
			defer cancel()
			if err := p.Close(ctx); err != nil { // it waits until the message is visible
				t.Fatal(err)
			}
			s.awaitVisible(10*time.Second, r)
		})
	}
}
