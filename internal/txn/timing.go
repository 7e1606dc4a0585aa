package txn

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"time"
)

// Timing holds every duration on which the protocol's safety or the time of a request depends. All replicas use the same
// values. DefaultTiming gives the reason where it is not obvious; Validate checks the durations against one another. Other
// durations, such as intervals of logs, measurements and clean-ups, are named where they are used.
type Timing struct {
	// The parts of a lease on a row: the lifetime of one END_TRANSACTION. See docs/protocol.md, "Why a message is not
	// doubled".
	WriteWithin  time.Duration // from the lease's start until the frame is written or dropped
	ArriveWithin time.Duration // from the write until the broker's host has acknowledged it, or the connection is given up (TCP_USER_TIMEOUT)
	BrokerQueue  time.Duration // waitTimeMillsInTransactionQueue: the broker drops requests that waited longer in its queue
	Slack        time.Duration // margin for clock drift and scheduling delays

	// The limits of a request's stages, in their order. A field whose name ends in Within is a timeout.
	BeginWithin     time.Duration // wait for other requests to end when many are in flight
	UndecidedWithin time.Duration // wait of a repeated request for the outcome of the first one
	RouteWithin     time.Duration // to find a queue of a topic that is not known yet
	RefreshWithin   time.Duration // to refresh a topic's queues
	RefreshAfter    time.Duration // an attempt older than this refreshes its topic's queues before it commits the half message
	AnswerWithin    time.Duration // for the broker's answer to a message that it has to store
	SlowAnswer      time.Duration // the broker's breaker counts an answer that takes longer as slow
	TakeBackWithin  time.Duration // for the broker's answer to the rollback of a half message that was not stored safely
	HalfTries       int           // number of half messages tried for one request, and of tries of a message that was certainly not sent
	SlowHalf        time.Duration // if half messages took longer than this, a kind with a fallback stops trying
	BusyPause       time.Duration // longest first pause before a busy broker is tried again; it doubles
	BusyPauses      int           // number of pauses for a busy broker
	LocalLeast      time.Duration // the shortest and the longest timeout of a kind
	LocalMost       time.Duration
	LocalDefault    time.Duration // timeout of a kind that sets none
	LocalRuns       int           // most runs of a local transaction after serialization failures and deadlocks
	ConvoyWithin    time.Duration // for one statement in a convoy; after a timeout, the local transactions run alone
	RerunPause      time.Duration // half of the longest pause before the second run; it doubles
	HangWithin      time.Duration // after a kind's timeout, the service waits this much longer for the database server
	ConfirmWithin   time.Duration // for the standbys to confirm what was read
	SettleWithin    time.Duration // to find out an unknown outcome before the answer is "unknown"
	HeadWithin      time.Duration // for the earlier messages of an ordered transaction's line to become visible
	KeyWithin       time.Duration // for the decision of an earlier prepared transaction that holds the shard key
	EndWithin       time.Duration // for the broker's answer to END_TRANSACTION
	EndPause        time.Duration // first pause before END_TRANSACTION is repeated when the broker cannot read the half message yet; it doubles
	EndPauseMost    time.Duration
	AbortWithin     time.Duration // for the broker's answer to a rollback
	LeaseWithin     time.Duration // for a request to extend or release a lease

	// The decisions of participants.
	DeliveredWithin time.Duration // how long a request waits for its message to become visible, if it asks for that
	AnswerCheck     time.Duration // for a participant's answer to a question
	AskHold         time.Duration // how long a process has a row for itself while it asks the participant
	AskGap          time.Duration // shortest time between two questions, even if brokers ask more often
	AskEvery        time.Duration // interval of the search for due rows of each kind
	ExpireOthers    time.Duration // how long after their expiry a process also rolls back transactions of kinds that it does not have

	// Messages without a transaction.
	SettingsWithin time.Duration // for a broker to tell a topic's settings
	AsyncWithin    time.Duration // how long a message of mode async is tried, counted from its request

	// HTTP.
	HeaderWithin time.Duration // for a request's header to arrive
	BodyWithin   time.Duration // for its body to arrive
	AnswerSlack  time.Duration // to write an answer
	ReadyWithin  time.Duration // for all checks of /readyz together
	IdleWithin   time.Duration // how long a connection without a request is kept

	// PostgreSQL.
	StatementWithin   time.Duration // for one statement on the service's own tables
	ConnectWithin     time.Duration
	PingAfter         time.Duration // idle time after which a connection is tested before use
	PingWithin        time.Duration
	IdleInTransaction time.Duration // how long an open transaction may be idle
	FenceWithin       time.Duration // how long a fence waits for a running local transaction with the same id
	ConfirmWrite      time.Duration // for one write that asks standbys for a confirmation

	// The connections to brokers and name servers.
	DialWithin     time.Duration
	ReplyWithin    time.Duration // for calls whose caller sets no limit
	BrokerReplica  time.Duration // slaveTimeout: after this time, a broker answers although its slave has not confirmed the message
	BelieveRoute   time.Duration // age up to which a topic's cached route is used to check a message's queue
	AskRouteWithin time.Duration // for the answer of a name server or broker about one queue

	// The accepted lists of queues.
	AcceptedEvery  time.Duration // interval at which each replica reads the lists
	AcceptedWithin time.Duration // for one query about the lists
	AcceptPause    time.Duration // shortest time for which moving keys are refused, until all replicas know the new list

	// Deliveries that their requests did not finish.
	PollEvery      time.Duration // interval of the search for due rows
	CallWithin     time.Duration // for one delivery, or the answer to one check-back
	FirstBackoff   time.Duration // pause after the first failed delivery; it doubles
	LongestBackoff time.Duration
	SearchPause    time.Duration // pause of a row while its message is searched in a long queue
	TopicBackoff   time.Duration // longest pause of a topic on a broker that refuses its messages
	RecountAfter   time.Duration // delay before a message that was taken over from another lease holder is checked for duplicates

	// Evidence of what happened to requests of earlier lease holders.
	ProbeEvery      time.Duration // interval at which each broker is asked for a sign of life
	ProbeMargin     time.Duration // for the broker's threads to start on requests that it has read
	IndexProbeEvery time.Duration // if an index probe is not found within this time, another one is sent
	IndexPatience   time.Duration // how long an index probe may be in its queue and not in the index
	IndexBlind      time.Duration // assumed lag of a broker's queues behind its log when it cannot be measured
	IndexWanted     time.Duration // how long a broker's index is probed after a delivery last needed it
	EvidenceLag     time.Duration // rows of a broker are claimed only while its evidence is newer than this
	EvidenceWait    time.Duration // longest pause of a row before the evidence of its broker is checked again
	EvidenceStuck   time.Duration // after this wait for evidence, the service reports the rows as stuck
	ClockSkew       time.Duration // largest difference between the clocks of broker, database and service
}

// Values of the header Retry-After. Many places that make errors know no Timing, so these are constants.
const (
	RetryAfter = 2 * time.Second // a server is away, or a shard key is stuck: long enough to refresh a broker's route
	RetrySoon  = time.Second     // something is full, and has room again after a few requests
)

// DefaultTiming fits brokers and databases with their default settings.
func DefaultTiming() Timing {
	return Timing{
		WriteWithin:  1500 * time.Millisecond, // even a busy process gets from COMMIT to the socket faster
		ArriveWithin: 3 * time.Second,         // a lost packet is sent again several times within this time
		BrokerQueue:  3 * time.Second,         // the broker's default
		Slack:        time.Second,

		BeginWithin:     2 * time.Second,        // longer than a burst lasts; under overload, requests still wait at most this long
		UndecidedWithin: 2 * time.Second,        // as long as the first request looks for its own outcome (SettleWithin)
		RouteWithin:     5 * time.Second,        // enough to time out on one name server and ask another
		RefreshWithin:   500 * time.Millisecond, // short, because a half message or a running lease waits meanwhile
		RefreshAfter:    time.Second,            // lists in memory are refreshed only every few seconds
		AnswerWithin:    3500 * time.Millisecond,
		SlowAnswer:      time.Second,
		TakeBackWithin:  time.Second,
		HalfTries:       2,
		SlowHalf:        time.Second, // short, because the client waits and the outbox can take the message
		BusyPause:       100 * time.Millisecond,
		BusyPauses:      4, // 0.75 s on average, 1.5 s at most: enough for a broker to warm up
		LocalLeast:      time.Millisecond,
		LocalMost:       time.Minute, // a local transaction holds its row's key and a connection for this time
		LocalDefault:    5 * time.Second,
		LocalRuns:       6,
		ConvoyWithin:    100 * time.Millisecond, // the whole convoy waits; less than the second in which PostgreSQL detects a deadlock
		RerunPause:      4 * time.Millisecond,
		HangWithin:      2 * time.Second, // lets the server's statement_timeout fire first, if the server is alive
		ConfirmWithin:   2 * time.Second,
		SettleWithin:    2 * time.Second, // enough to replace a broken connection
		HeadWithin:      500 * time.Millisecond,
		KeyWithin:       2 * time.Second,
		EndWithin:       2 * time.Second,
		EndPause:        10 * time.Millisecond,
		EndPauseMost:    160 * time.Millisecond, // with transientStorePoolEnable, half messages are readable after 200 ms by default
		AbortWithin:     time.Second,            // an unconfirmed rollback is repeated after a check-back
		LeaseWithin:     2 * time.Second,        // a lease that is not released ends by itself

		DeliveredWithin: 10 * time.Second, // enough for a lease to expire and for the next holder to get evidence
		AnswerCheck:     5 * time.Second,
		AskHold:         20 * time.Second, // enough for one question and one decision in a slow database
		AskGap:          5 * time.Second,
		AskEvery:        time.Second,
		ExpireOthers:    10 * time.Minute, // processes that have the kind ask their participant first

		SettingsWithin: time.Second,
		AsyncWithin:    30 * time.Second,

		HeaderWithin: 5 * time.Second,
		BodyWithin:   30 * time.Second, // enough for the largest body at 1.4 Mbit/s
		AnswerSlack:  10 * time.Second,
		ReadyWithin:  3 * time.Second, // less would fail a database that is only slow
		IdleWithin:   2 * time.Minute,

		StatementWithin:   5 * time.Second,
		ConnectWithin:     3 * time.Second,
		PingAfter:         5 * time.Second, // a connection may have been cut without notice
		PingWithin:        time.Second,
		IdleInTransaction: time.Minute,
		FenceWithin:       time.Second,
		ConfirmWrite:      5 * time.Second, // the connection may have been cut without notice

		DialWithin:     3 * time.Second,
		ReplyWithin:    5 * time.Second,
		BrokerReplica:  3 * time.Second, // the broker's default
		BelieveRoute:   time.Second,
		AskRouteWithin: 500 * time.Millisecond,

		AcceptedEvery:  2 * time.Second,
		AcceptedWithin: 3 * time.Second,
		AcceptPause:    10 * time.Second,

		PollEvery:      250 * time.Millisecond,
		CallWithin:     3 * time.Second,
		FirstBackoff:   500 * time.Millisecond,
		LongestBackoff: 30 * time.Second,
		SearchPause:    time.Second,
		TopicBackoff:   time.Minute,
		RecountAfter:   30 * time.Second, // a duplicate that arrives even later is not counted

		ProbeEvery:      500 * time.Millisecond,
		ProbeMargin:     200 * time.Millisecond,
		IndexProbeEvery: 5 * time.Second, // a probe may be lost
		IndexPatience:   5 * time.Second,
		IndexBlind:      30 * time.Second,
		IndexWanted:     10 * time.Second,
		EvidenceLag:     15 * time.Second,
		EvidenceWait:    5 * time.Second,
		EvidenceStuck:   time.Minute,
		ClockSkew:       10 * time.Minute,
	}
}

// Lease is how long a holder has the exclusive right to deliver a row. When it ends, the broker has executed or dropped
// everything that the holder sent, unless the broker was stopped.
func (t Timing) Lease() time.Duration {
	return t.WriteWithin + t.ArriveWithin + t.BrokerQueue + t.Slack
}

// Quiet is the time before the end of a lease in which no frame of its holder can reach the broker any more.
func (t Timing) Quiet() time.Duration { return t.BrokerQueue + t.Slack }

// Settled is how long to wait after a broker has answered a probe. By then, the broker has executed or dropped every request that
// reached it before the probe.
func (t Timing) Settled() time.Duration { return t.BrokerQueue + t.ProbeMargin }

// BusyPausesMost is the longest total wait for a busy broker.
func (t Timing) BusyPausesMost() time.Duration { return doubled(t.BusyPause, t.BusyPauses) }

// Busy returns a random pause before the next try at a busy broker. The argument is the number of pauses so far; ok is false once
// that number reaches BusyPauses.
func (t *Timing) Busy(before int) (pause time.Duration, ok bool) {
	if before >= t.BusyPauses {
		return 0, false
	}
	return rand.N(t.BusyPause << before), true
}

// RerunPausesMost is the longest sum of the pauses between the runs of a local transaction.
func (t Timing) RerunPausesMost() time.Duration { return doubled(2*t.RerunPause, t.LocalRuns-1) }

// doubled is the sum of n pauses, each twice as long as the one before.
func doubled(first time.Duration, n int) time.Duration { return first * (1<<n - 1) }

// Budget has the longest time of each stage of a request. A stage that ends early leaves its time to later ones; no stage
// can take the time of others.
type Budget struct {
	Replay  time.Duration // to look for an earlier request with the same id
	Turn    time.Duration // to wait for earlier requests of the same ordered shard key
	Route   time.Duration // to pick a queue
	Half    time.Duration // to store a half message, or the message of a request without a transaction
	Runs    time.Duration // for all runs of the local transaction
	Outcome time.Duration // to find out the outcome when the database does not tell it
	End     time.Duration // to end the half message
}

// stages has the deadline of each stage of a request.
type stages struct {
	replay, turn, route, half time.Time
	run                       time.Time // the local transaction runs again only if that run can end before this time
	end                       time.Time
}

// from returns the deadlines of a request that starts now.
func (b Budget) from(start time.Time) stages {
	var deadlines stages
	deadlines.replay = start.Add(b.Replay)
	deadlines.turn = deadlines.replay.Add(b.Turn)
	deadlines.route = deadlines.turn.Add(b.Route)
	deadlines.half = deadlines.route.Add(b.Half)
	deadlines.run = deadlines.half.Add(b.Runs)
	deadlines.end = deadlines.run.Add(b.Outcome + b.End)
	return deadlines
}

// Total is the longest time of a request.
func (b Budget) Total() time.Duration {
	return b.Replay + b.Turn + b.Route + b.Half + b.Runs + b.Outcome + b.End
}

// Budget returns the time budget of a request of the kind. It assumes the worst case in each stage.
func (t Timing) Budget(kind *Kind) Budget {
	b := Budget{
		Replay: t.UndecidedWithin + t.StatementWithin,
		Route:  t.RouteWithin,
		// The request may first wait for a convoy and fail in it, and may wait for a connection for the kind's timeout. Each run
		// then has the whole timeout, because PostgreSQL needs a second to detect a deadlock.
		Runs:    2*t.ConvoyWithin + kind.Timeout + time.Duration(t.LocalRuns)*kind.Timeout + t.RerunPausesMost(),
		Outcome: t.HangWithin + t.ConfirmWithin + t.StatementWithin,
		End:     max(t.HeadWithin+t.LeaseWithin+t.RefreshWithin+t.EndWithin+t.LeaseWithin, t.AbortWithin),
	}
	switch {
	case kind.IsExternal(): // only its row is written
		b.Runs = t.StatementWithin
		if kind.External.HoldsKey {
			b.Turn, b.Runs = kind.Timeout, t.StatementWithin+t.KeyWithin
		}
	case kind.Ordered:
		b.Turn = kind.Timeout
	}
	if kind.Via == ViaOutbox || kind.Fallback == FallbackOutbox { // if no queue can be used now, the last known ones are read
		b.Route += t.AcceptedWithin
	}
	if kind.Via != ViaOutbox {
		b.Half = t.sending()
	}
	return b
}

// sending is the time for a message that is tried, refused because its queue is gone, and routed again.
func (t Timing) sending() time.Duration {
	return t.BusyPausesMost() + time.Duration(t.HalfTries)*(t.AnswerWithin+t.TakeBackWithin) + t.RefreshWithin
}

// MessageBudget returns the time budget of a request without a transaction.
func (t Timing) MessageBudget() Budget {
	return Budget{Route: t.RouteWithin + t.SettingsWithin, Half: t.sending()}
}

// DecisionBudget returns the time budget of a request that decides prepared transactions.
func (t Timing) DecisionBudget() Budget {
	return Budget{
		Replay: t.StatementWithin, Runs: t.StatementWithin, Outcome: t.StatementWithin,
		End: t.HeadWithin + t.LeaseWithin + t.RefreshWithin + t.EndWithin + t.LeaseWithin + t.DeliveredWithin,
	}
}

// Longest is the longest time of any request, with or without a transaction of one of the kinds.
func (t Timing) Longest(kinds []*Kind) time.Duration {
	longest := max(t.MessageBudget().Total(), t.DecisionBudget().Total())
	for _, kind := range kinds {
		longest = max(longest, t.Budget(kind).Total())
	}
	return longest
}

// FollowSlack is how long a request waits for a running one with the same id beyond that one's deadline. Without it, the client
// could be told "still running" just before the answer is ready.
func (t Timing) FollowSlack() time.Duration { return t.AnswerSlack / 2 }

// AnswerBy is the longest time from the header of an HTTP request to the end of its answer. It covers the arrival of the body,
// the wait at the Gate, the longest request, and FollowSlack.
func (t Timing) AnswerBy(kinds []*Kind) time.Duration {
	return t.BodyWithin + t.BeginWithin + t.Longest(kinds) + t.AnswerSlack
}

// Validate returns an error if durations contradict one another or the kinds. The service does not start with such a
// Timing.
func (t Timing) Validate(kinds []*Kind) error {
	var wrong []error
	fields := reflect.ValueOf(t)
	for i := range fields.NumField() {
		if fields.Field(i).Int() <= 0 {
			wrong = append(wrong, fmt.Errorf("%s is not positive", fields.Type().Field(i).Name))
		}
	}
	for _, rule := range []struct {
		less, more time.Duration
		why        string
	}{
		{t.WriteWithin + t.CallWithin, t.Lease(), "a delivery ends while its lease lasts"},
		{t.WriteWithin + t.EndWithin, t.Lease(), "a request waits for END_TRANSACTION's reply while its lease lasts"},
		{t.ProbeMargin, t.Slack, "what is settled by a broker's sign of life is settled when a lease ends"},
		{t.BrokerReplica, t.AnswerWithin, "a broker without its slave answers before nobody waits for it"},
		{t.SlowAnswer, t.BrokerReplica, "a broker that waits for its slave is noticed"},
		{t.FenceWithin, min(t.SettleWithin, t.CallWithin), "a fence gives up before who needs it does"},
		{t.ConfirmWithin, t.CallWithin, "a check-back learns that no standby confirms"},
		{t.LeaseWithin, t.StatementWithin, "a request gives up its lease before a statement is given up"},
		{t.Settled() + 2*t.ProbeEvery, t.EvidenceLag, "rows are claimed while evidence comes as it should"},
		{t.LocalDefault, t.LocalMost, "a kind that sets no timeout has one within the bounds"},
		{t.LocalMost, t.IdleInTransaction + t.HangWithin, "no session is ended while its local transaction may run"},
		{t.AnswerCheck + 2*t.StatementWithin, t.AskHold, "one process at a time asks about a transaction"},
		{t.AcceptedEvery + 2*t.AcceptedWithin, t.AcceptPause, "all replicas know a new list of queues when it is used"},
	} {
		if rule.less >= rule.more {
			wrong = append(wrong, fmt.Errorf("%s is not less than %s, so it is not true that %s", rule.less, rule.more, rule.why))
		}
	}
	for _, kind := range kinds {
		if kind.Timeout < t.LocalLeast || kind.Timeout > t.LocalMost {
			wrong = append(wrong, fmt.Errorf("kind %s: the timeout %s is not between %s and %s", kind.Name, kind.Timeout, t.LocalLeast, t.LocalMost))
		}
	}
	return errors.Join(wrong...)
}
