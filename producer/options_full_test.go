//go:build full || long

package producer_test

import (
	"errors"
	"testing"
	"time"

	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The broker asks about a younger message, but not about the immune one. A commit
// after the immunity, which the broker refuses, still makes the message visible once.
func testImmunity(t *testing.T, nameservers []string) {
	l := &listener{execute: answerWithArg, check: func(*producer.Message) producer.State { return producer.Unknown }}
	s := newShop(t, nameservers, l)

	send := func(immunity time.Duration, arg any) producer.Result {
		m := s.message("x")
		m.Immunity = immunity

		r, err := s.SendInTransaction(t.Context(), m, producer.Hash(), "k", arg)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	awaitCheckbacks := func(r producer.Result) {
		await.True(t, time.Minute, "the broker asks", func() bool { return l.timesAsked(r.MessageID) > 1 })
	}

	immune := send(time.Hour, producer.Unknown)
	awaitCheckbacks(send(0, producer.Unknown))
	if got := l.timesAsked(immune.MessageID); got != 0 {
		t.Errorf("got %d check-backs during the immunity, want none", got)
	}

	l.execute = func(_ *producer.Message, arg any) producer.State {
		if arg == nil {
			awaitCheckbacks(send(0, producer.Unknown))
			return producer.Commit
		}
		return producer.Unknown
	}
	late := send(time.Millisecond, nil)

	s.finish(s.Producer)
	s.awaitVisible(10*time.Second, late)
}

func TestInvalidOptions(t *testing.T) {
	t.Parallel()
	s := newShop(t, stacktest.Shared(t).Nameservers, &listener{execute: answerWithArg, check: answerCommit})

	for _, immunity := range []time.Duration{-time.Second, time.Hour + time.Second} {
		m := s.message("x")
		m.Immunity = immunity

		_, err := s.SendInTransaction(t.Context(), m, nil, "", producer.Commit)
		if !errors.Is(err, producer.ErrRefused) {
			t.Errorf("immunity %s: got %v, want ErrRefused", immunity, err)
		}
	}

	s.config.SendTimeout = -time.Second
	if _, err := producer.New(s.config); err == nil {
		t.Error("got a producer with a negative send timeout, want an error")
	}
}

// Without the broker's reply, a send ends after SendTimeout instead of the
// default, which is patient.Timeout here.
func TestSendTimeout(t *testing.T) {
	t.Parallel()
	s := newShop(t, stacktest.Shared(t).Nameservers, nil)
	wire := s.newNetwork(passAtOnce)
	s.config.NameServers = []string{wire.nameserver.Addr()}
	s.config.SendTimeout = 200 * time.Millisecond
	p := s.open()

	await.Success(t, time.Minute, func() error {
		_, err := p.Send(t.Context(), s.message("x"), nil, "")
		return err
	})
	wire.replies.Store(true)
	defer wire.broker.Cut()

	began := time.Now()
	_, err := p.Send(t.Context(), s.message("x"), nil, "")
	if took := time.Since(began); !errors.Is(err, producer.ErrMaybeSent) || took > patient.Timeout/2 {
		t.Errorf("got %v after %s, want ErrMaybeSent after about %s", err, took, s.config.SendTimeout)
	}
}
