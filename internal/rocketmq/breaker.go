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
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file tells the health board what the results of sends say about a broker, and
// acts on the broker's outages as a circuit breaker.

// trialPauses are the pauses between trials: half messages that test whether a
// broker stores messages again.
var trialPauses = pause.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}

// breaker is open while its broker has an outage; see [health.Outage]. Requests
// then send no half messages. The service tries half messages of its own instead,
// one at a time. The outage ends as soon as the broker stores any message.
type breaker struct {
	broker   string
	trials   atomic.Int64
	allowOne atomic.Bool // lets one more request through after the breaker has opened

	mu            sync.Mutex
	trialsRunning bool // a goroutine sends trials until the breaker closes
}

// verdictOf returns what the result of one message says about its broker: Healthy,
// Refusing, Failing, or Unknown if it says nothing. tookLong means that the
// result took Timing.ShortTimeout or longer.
func verdictOf(status remoting.SendStatus, err error, tookLong bool) health.State {
	answer, ok := errors.AsType[*remoting.BrokerError](err)
	switch {
	case err == nil && status == remoting.SendOK:
		return health.Healthy
	case err == nil:
		return health.Failing
	case tookLong && (!ok || classify(answer).dledgerMeaning != answerMeaning{}):
		return health.Failing
	case ok && refusesAll(answer):
		return health.Refusing
	default:
		return health.Unknown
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
	outage, isOpen := s.health.Outage(broker)
	if !isOpen || s.breakerOf(broker).allowOne.Swap(false) {
		return nil
	}

	if _, connected := s.remote.ConnectedSince(broker); !connected {
		return nil
	}

	return outageError(broker, outage)
}

func outageError(broker string, o health.Outage) *txn.SendError {
	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonSuspended,
		Detail: fmt.Sprintf("no half message could be stored by %s since %s: %s",
			broker, o.Since.UTC().Format(time.TimeOnly), o.Why),
	}
}

// breakerOf returns the broker's breaker.
func (s *Sender) breakerOf(broker string) *breaker {
	if b, ok := s.breakers.Load(broker); ok {
		return b.(*breaker)
	}

	b, _ := s.breakers.LoadOrStore(broker, &breaker{broker: broker})
	return b.(*breaker)
}

// recordResult returns the error of a message, or nil if the broker stored it
// with any status. It also informs the health board.
func (s *Sender) recordResult(m *txn.Message, sent time.Time, status remoting.SendStatus, err error) error {
	var why *txn.SendError
	switch {
	case err != nil:
		why = messageError(m.Topic, err, func(answer *remoting.BrokerError) knownAnswer {
			return s.classifyForBroker(m.Queue.Broker, answer)
		})
	case status != remoting.SendOK:
		why = UnsafeStoreError(status, txn.Unsent)
	}

	switch verdict := verdictOf(status, err, time.Since(sent) >= s.timing.ShortTimeout); verdict {
	case health.Healthy:
		s.health.RecordStored(m.Queue.Broker, sent)
	case health.Refusing, health.Failing:
		if s.health.RecordNotStored(m.Queue.Broker, sent, verdict, why.Answered()) {
			s.openBreaker(m, why)
		}
	default:
	}

	if err == nil {
		return nil
	}
	return why
}

// openBreaker starts the trials after m has begun an outage, unless those of the
// previous outage still run.
func (s *Sender) openBreaker(m *txn.Message, why *txn.SendError) {
	b := s.breakerOf(m.Queue.Broker)
	b.allowOne.Store(true)

	b.mu.Lock()
	defer b.mu.Unlock()

	if b.trialsRunning {
		return
	}
	b.trialsRunning = true

	s.log.WarnContext(s.ctx, "breaker opened; no half messages are sent to the broker until it stores one",
		"broker", b.broker, "why", why.Answered(), "error", why)

	trial := txn.Message{Topic: m.Topic, Queue: m.Queue, Kind: txn.ProbeKind, Body: []byte("{}")}
	s.goBackground(func() { s.runTrials(b, trial) })
}

// runTrials sends trials until the breaker closes.
func (s *Sender) runTrials(b *breaker, m txn.Message) {
	began := time.Now()
	for trials := 0; ; trials++ {
		if !pause.For(s.ctx, pause.Jitter(trialPauses.After(trials))) || !s.needsTrial(b) {
			break
		}

		// A broker that no name server lists gets no more messages.
		if !slices.Contains(s.Brokers(), b.broker) || s.sendTrial(b, m) {
			s.health.EndOutage(b.broker)
		}
	}

	if s.ctx.Err() == nil {
		s.log.InfoContext(s.ctx, "breaker closed; half messages are sent to the broker again",
			"broker", b.broker, "after", time.Since(began).Round(time.Millisecond).String())
	}
}

// needsTrial reports whether the outage lasts. If not, it also records that the
// trials have ended, so the caller must stop sending them.
func (s *Sender) needsTrial(b *breaker) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	_, b.trialsRunning = s.health.Outage(b.broker)
	return b.trialsRunning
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
		_, isOpen := s.health.Outage(name)
		all[i] = Breaker{Broker: name, Open: isOpen, Trials: s.breakerOf(name).trials.Load()}
	}

	return all
}
