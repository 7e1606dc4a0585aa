package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// maxRefusals is the number of consecutive refusals after which the breaker opens.
const maxRefusals = 3

// trialPauses are the pauses between trials: half messages that test whether a
// broker stores messages again.
var trialPauses = pause.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}

// breaker stops half messages to a broker that does not store them, or stores
// them less safely than it is configured to. An example is a master whose slave
// is away: each half message waits for the timeout, although the broker answers
// everything else at once. While the breaker is open, the service tries half
// messages of its own, one at a time. The breaker closes as soon as the broker
// stores any message. Each broker has its own breaker. It is safe for
// concurrent use.
type breaker struct {
	broker       string
	start        time.Time
	lastStoredAt atomic.Int64 // when the last stored message was sent, counted from start
	refusals     atomic.Int32 // consecutive refusals
	trials       atomic.Int64
	outage       atomic.Pointer[outage] // nil: the breaker is closed; only set while mu is held

	mu            sync.Mutex
	trialsRunning bool // a goroutine sends trials until the breaker closes
}

// outage says why a breaker is open.
type outage struct {
	since    time.Time
	why      string
	slow     bool        // opened by verdictSlow, which affects normal messages as well as half messages
	allowOne atomic.Bool // lets one more request through after the breaker has opened
}

// verdict is what the result of one message says about its broker.
type verdict int

const (
	verdictNone verdict = iota
	verdictStored
	verdictRefused // the broker refused, for a reason that applies to all messages and topics
	verdictSlow    // the answer took long, and the message may not be stored as safely as configured
)

func verdictOf(took, slow time.Duration, status remoting.SendStatus, err error) verdict {
	answer, ok := errors.AsType[*remoting.BrokerError](err)
	switch {
	case err == nil && status == remoting.SendOK:
		return verdictStored
	case err == nil:
		return verdictSlow
	case took >= slow && (!ok || classify(answer).dledgerMeaning != answerMeaning{}):
		return verdictSlow
	case ok && refusesAll(answer):
		return verdictRefused
	default:
		return verdictNone
	}
}

// refusesAll reports whether the broker would refuse every message for this
// reason. Being busy is no such reason, because it passes in a moment.
func refusesAll(answer *remoting.BrokerError) bool {
	switch classify(answer).meaning {
	case maybeStored, notStored:
		return true
	// Only settings of the whole broker (brokerPermission,
	// rejectTransactionMessage), and not those of the topic.
	case refusedBySettings, queueGone:
		return strings.Contains(answer.Remark, "the broker[")
	default:
		return false
	}
}

// admit returns an error if the breaker is open. Without a connection it
// returns nil, because sending will then fail with a better reason.
func (s *Sender) admit(broker string) error {
	o := s.breakerOf(broker).outage.Load()
	if o == nil || o.allowOne.CompareAndSwap(true, false) {
		return nil
	}

	if _, connected := s.remote.ConnectedSince(broker); !connected {
		return nil
	}

	return o.error(broker)
}

func (o *outage) error(broker string) *txn.SendError {
	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonSuspended,
		Detail: fmt.Sprintf("no half message could be stored by %s since %s: %s",
			broker, o.since.UTC().Format(time.TimeOnly), o.why),
	}
}

// observe records what a message has shown about the broker; sent is when the
// message was sent. It returns true if the breaker has just opened, and the
// caller has to start the trials.
func (b *breaker) observe(sent time.Time, v verdict, err *txn.SendError) (needsTrials bool) {
	at := int64(sent.Sub(b.start))
	if v == verdictStored {
		b.recordStored(at)
	}

	o := b.outage.Load()
	if v == verdictNone || v == verdictStored && o == nil {
		return false
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	o = b.outage.Load()
	switch {
	case v == verdictStored:
		if o != nil && sent.After(o.since) {
			b.outage.Store(nil)
		}
	case b.lastStoredAt.Load() > at: // the broker has stored a later message
	case o != nil: // the reason may have changed
		b.outage.Store(&outage{since: o.since, why: err.Answered(), slow: v == verdictSlow})
	case v == verdictSlow || b.refusals.Add(1) >= maxRefusals:
		o = &outage{since: time.Now(), why: err.Answered(), slow: v == verdictSlow}
		o.allowOne.Store(true)
		b.outage.Store(o)
		needsTrials = !b.trialsRunning
		b.trialsRunning = true
	}

	return needsTrials
}

// recordStored resets the count of refusals, and advances the send time of the
// last stored message. It takes no lock, because every message calls it.
func (b *breaker) recordStored(at int64) {
	if b.refusals.Load() != 0 {
		b.refusals.Store(0)
	}

	for {
		last := b.lastStoredAt.Load()
		if last >= at || b.lastStoredAt.CompareAndSwap(last, at) {
			return
		}
	}
}

func (b *breaker) close() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.refusals.Store(0)
	b.outage.Store(nil)
}

// isClosed reports whether the breaker is closed. If so, it also records that
// the trials have ended, so the caller must stop sending them.
func (b *breaker) isClosed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.trialsRunning = b.outage.Load() != nil
	return !b.trialsRunning
}

// breakerOf returns the broker's breaker.
func (s *Sender) breakerOf(broker string) *breaker {
	if b, ok := s.breakers.Load(broker); ok {
		return b.(*breaker)
	}

	b, _ := s.breakers.LoadOrStore(broker, &breaker{broker: broker, start: time.Now()})
	return b.(*breaker)
}

// recordResult returns the error of a message, or nil if the broker stored it
// with any status. It also informs the broker's breaker.
func (s *Sender) recordResult(m *txn.Message, sent time.Time, status remoting.SendStatus, err error) error {
	v := verdictOf(time.Since(sent), s.timing.SlowAnswer, status, err)

	var why *txn.SendError
	switch {
	case err != nil:
		why = messageError(m.Topic, err, func(answer *remoting.BrokerError) knownAnswer {
			return s.classifyForBroker(m.Queue.Broker, answer)
		})
	case status != remoting.SendOK:
		why = unsafeStoreError(status, txn.Unsent)
	}

	if b := s.breakerOf(m.Queue.Broker); b.observe(sent, v, why) {
		s.startTrials(b, m, why)
	}

	if err == nil {
		return nil
	}
	return why
}

// startTrials starts to send trials until the breaker closes.
func (s *Sender) startTrials(b *breaker, m *txn.Message, why *txn.SendError) {
	s.log.WarnContext(s.ctx, "breaker opened; no half messages are sent to the broker until it stores one",
		"broker", b.broker, "why", why.Answered(), "error", why)

	trial := txn.Message{Topic: m.Topic, Queue: m.Queue, Kind: txn.ProbeKind, Body: []byte("{}")}
	s.goBackground(func() { s.runTrials(b, trial) })
}

// runTrials sends trials until the breaker closes.
func (s *Sender) runTrials(b *breaker, m txn.Message) {
	began := time.Now()
	for trials := 0; ; trials++ {
		if !pause.For(s.ctx, pause.Jitter(trialPauses.After(trials))) || b.isClosed() {
			break
		}

		// A broker that no name server lists gets no more messages.
		if !slices.Contains(s.Brokers(), b.broker) || s.sendTrial(b, m) {
			b.close()
		}
	}

	if s.ctx.Err() == nil {
		s.log.InfoContext(s.ctx, "breaker closed; half messages are sent to the broker again",
			"broker", b.broker, "after", time.Since(began).Round(time.Millisecond).String())
	}
}

// sendTrial sends one trial: it stores a half message of the service's own, and rolls
// it back. It returns true if the breaker may close. That includes a refusal
// that concerns only the topic, because other topics may work.
func (s *Sender) sendTrial(b *breaker, m txn.Message) bool {
	b.trials.Add(1)

	ctx, cancel := context.WithTimeout(s.ctx, s.timing.SendTimeout)
	defer cancel()

	m.UniqKey = s.NewUniqKey()
	half, err := s.storeHalf(ctx, m)
	if err != nil {
		answer, ok := errors.AsType[*remoting.BrokerError](err)
		return ok && !refusesAll(answer) && txn.ReasonOf(err) != txn.ReasonBusy
	}

	if err := s.rollBack(ctx, half); err != nil {
		s.log.DebugContext(ctx, "END_TRANSACTION failed; rollback not confirmed, left to a check-back",
			"message_id", half.UniqKey, "error", err)
	}

	return true
}

// Stores returns false while the broker is known to store messages less safely
// than it is configured to.
func (s *Sender) Stores(broker string) bool {
	o := s.breakerOf(broker).outage.Load()
	return o == nil || !o.slow
}

// Refuses reports whether the broker's breaker is open, for any reason.
func (s *Sender) Refuses(broker string) bool { return s.breakerOf(broker).outage.Load() != nil }

// Breaker is the state of the circuit breaker for one broker.
type Breaker struct {
	Broker string
	Open   bool  // the service sends no half messages to the broker
	Trials int64 // half messages that the service sent only to test whether the broker stores messages again
}

// Breakers returns the breakers of all known brokers, sorted by name.
func (s *Sender) Breakers() []Breaker {
	names := s.Brokers()
	all := make([]Breaker, len(names))
	for i, name := range names {
		b := s.breakerOf(name)
		all[i] = Breaker{Broker: name, Open: b.outage.Load() != nil, Trials: b.trials.Load()}
	}

	return all
}
