//go:build full || long

package producer_test

import (
	"bytes"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// slowShop is a shop whose only producer reaches the broker through a filter.
type slowShop struct {
	*shop
	results []producer.Result
}

// loseCommits commits transactions, and drops their END_TRANSACTION requests. So
// each message needs a delivery with a claim.
func loseCommits(t *testing.T, transactions int, filter requestFilter) slowShop {
	t.Helper()
	return loseCommitsWithLog(t, transactions, filter, slog.New(slog.DiscardHandler))
}

func loseCommitsWithLog(t *testing.T, transactions int, filter requestFilter, log *slog.Logger) slowShop {
	t.Helper()

	var wire *network
	var stored atomic.Int64
	l := &listener{check: answerCommit}
	l.execute = func(*producer.Message, any) producer.State {
		if stored.Add(1) == int64(transactions) {
			wire.requests.Store(true)
		}
		await.True(t, time.Minute, "all half messages are stored", wire.requests.Load)
		return producer.Commit
	}

	// The callers themselves neither claim nor look for their queues.
	timing := patient.Timing()
	timing.RefreshAfter = patient.Timeout

	s := newShopWithTiming(t, stacktest.Shared(t).Nameservers, l, timing)
	s.finish(s.Producer)

	direct := s.config
	wire = s.newNetwork(filter)
	s.config.NameServers = []string{wire.nameserver.Addr()}
	s.config.Logger = log
	s.Producer = s.open()
	s.config = direct

	results := s.sendAll(make([]any, transactions)...)
	wire.requests.Store(false)
	wire.broker.Cut()

	return slowShop{shop: s, results: results}
}

func isClaim(frame []byte) bool {
	return bytes.Contains(frame, []byte("UNIQ_KEY\x01CLAIM"))
}

func isHeartbeat(frame []byte) bool { return bytes.Contains(frame, []byte("producerDataSet")) }

func isLookup(frame []byte) bool { return bytes.Contains(frame, []byte("_UNIQUE_KEY_QUERY")) }

func isClaimLookup(frame []byte) bool {
	return isLookup(frame) && bytes.Contains(frame, []byte("CLAIM"))
}

// The index needs longer to show a claim than the claim permits a commit.
func TestSlowIndex(t *testing.T) {
	t.Parallel()

	var renewed atomic.Bool // whether a claim has followed the last lookup
	s := loseCommits(t, 1, func(frame []byte, pass func()) {
		switch {
		case isClaimLookup(frame):
			renewed.Store(false)
			time.AfterFunc(patient.Timing().WriteTimeout, pass)
		case isClaim(frame):
			renewed.Store(true)
			pass()
		default:
			pass()
		}
	})

	s.finish(s.Producer)
	s.awaitVisible(10*time.Second, s.results...)
	if !renewed.Load() {
		t.Error("got a commit under the old claim, want a new claim that makes other programs wait")
	}
}

// The broker serves 20 lookups per second, so claims would expire in its queue if
// all deliveries asked at once.
func TestBusyIndex(t *testing.T) {
	t.Parallel()

	const (
		transactions = 100
		lookupTime   = 50 * time.Millisecond
	)

	var index sync.Mutex
	var claims atomic.Int64
	s := loseCommits(t, transactions, func(frame []byte, pass func()) {
		if isClaim(frame) {
			claims.Add(1)
		}
		if !isLookup(frame) {
			pass()
			return
		}

		go func() {
			index.Lock()
			defer index.Unlock()

			<-time.After(lookupTime)
			pass()
		}()
	})

	s.finish(s.Producer)
	s.awaitVisible(10*time.Second, s.results...)
	if got := claims.Load(); got > 2*transactions {
		t.Errorf("got %d claims for %d messages, want at most a claim and a renewal for each", got, transactions)
	}
}

// A program's renewal hangs, and another program delivers the message meanwhile.
func TestLateRenewal(t *testing.T) {
	t.Parallel()

	var claims atomic.Int64
	renewal := make(chan func(), 1)
	s := loseCommits(t, 1, func(frame []byte, pass func()) {
		switch {
		case isHeartbeat(frame):
			// The broker asks any program of a group, and may ask the same one each
			// time. So this program joins another group, and the other one is asked.
			copy(frame, bytes.ReplaceAll(frame, []byte(`"group-`), []byte(`"other-`)))
			pass()
		case isClaim(frame) && claims.Add(1) == 2:
			renewal <- pass
		case isClaimLookup(frame) && claims.Load() >= 2: // keeps the program from claiming again
		case isClaimLookup(frame):
			time.AfterFunc(patient.Timing().WriteTimeout, pass)
		default:
			pass()
		}
	})
	await.True(t, time.Minute, "the program renews its claim", func() bool { return len(renewal) > 0 })

	other := s.open()
	s.awaitVisible(2*time.Minute, s.results...)

	pass := <-renewal
	pass()

	s.finish(s.Producer, other)
	s.awaitVisible(10*time.Second, s.results...)
}
