package txn

import (
	"errors"
	"fmt"
	"reflect"
	"time"
)

// Timing holds the durations on which the protocol's safety or the time of a
// request depends. All replicas use the same values. DefaultTiming gives the
// reason for a value where it is not obvious, methods derive further durations,
// and Validate checks them against one another. Other durations, such as
// intervals of logs, measurements and clean-ups, are named where they are used.
type Timing struct {
	// The parts of a lease on a row: the lifetime of one END_TRANSACTION. See
	// docs/internals/protocol.md, "Why a message is not doubled".
	WriteTimeout time.Duration // from the lease's start until the frame is written or dropped
	// From the write until the broker's host has acknowledged it, or the
	// connection is given up (TCP_USER_TIMEOUT).
	ArrivalTimeout time.Duration
	// waitTimeMillsInTransactionQueue: the broker drops requests that waited
	// longer in its queue.
	BrokerQueueTimeout time.Duration
	Slack              time.Duration // margin for clock drift and scheduling delays

	// Clients and their requests.
	HeaderTimeout    time.Duration // for a request's header to arrive
	BodyTimeout      time.Duration // for its body to arrive
	IdleTimeout      time.Duration // how long a connection without a request is kept
	AdmissionTimeout time.Duration // wait for other requests to end when many are in flight
	KeyHeadTimeout   time.Duration // for the earlier messages of an ordered transaction's key to become visible
	ShardKeyTimeout  time.Duration // for the decision of an earlier prepared transaction that holds the shard key
	AsyncTimeout     time.Duration // how long a message of mode async is tried, counted from its request

	// Calls to other servers.
	ConnectTimeout time.Duration // for a connection to any server, and so for the checks of /readyz
	// For calls without a limit of their own, such as finding a new topic's
	// queues, or asking a participant.
	ReplyTimeout   time.Duration
	RefreshTimeout time.Duration // for a name server or broker to tell about the queues of a known topic
	// Age at which a chosen queue, or a topic's cached route, is checked again
	// before it is used.
	RefreshAfter time.Duration
	SendTimeout  time.Duration // for the broker's answer to a message that it has to store
	// For questions that are optional. A send that fails only after this time is not
	// repeated if there is a fallback, and its broker counts as failing.
	ShortTimeout    time.Duration
	BusyPause       time.Duration // before a busy broker is tried again; requests double it
	EndTimeout      time.Duration // for the broker's answer to a commit
	RollbackTimeout time.Duration // for the broker's answer to a rollback

	// A kind with a fallback stores no half message for a request that has queued
	// for this long. A near broker is slow when it has owed a reply for this long.
	FallbackAfter time.Duration
	// A broker is distant if it needs this much more than twice the time of another one.
	PaceMargin time.Duration
	// LookupAfter is how long an attempt may take before its id is looked up,
	// because a repeated request need not wait for the attempt.
	LookupAfter time.Duration

	// Local transactions.
	LocalTimeout   time.Duration // for a run, if the kind sets no timeout
	LocalRuns      int           // most runs of a local transaction after serialization failures and deadlocks
	RerunPause     time.Duration // half of the longest pause before the second run; it doubles
	BatchTimeout   time.Duration // for one statement in a batch; after a timeout, the local transactions run alone
	HangGrace      time.Duration // after a kind's timeout, the service waits this much longer for the database server
	ConfirmTimeout time.Duration // for the standbys to confirm what was read
	OutcomeTimeout time.Duration // to find out an unknown outcome; a repeated request waits as long for the first one's

	// The service's own tables and connections.
	StatementTimeout    time.Duration // for one statement
	LeaseUpdateTimeout  time.Duration // for a request to extend or release a lease
	FenceTimeout        time.Duration // how long a fence waits for a running local transaction with the same id
	ConfirmWriteTimeout time.Duration // for one write that asks standbys for a confirmation
	CountsTimeout       time.Duration // for a connection to write the console's counts, and again for the write
	PingAfter           time.Duration // idle time after which a connection is tested before use
	PingTimeout         time.Duration
	IdleInTransaction   time.Duration // how long an open transaction may be idle

	// Questions to participants.
	AskLease       time.Duration // how long a process has a row for itself while it asks the participant
	MinAskInterval time.Duration // shortest time between two questions, even if brokers ask more often
	// How long after their expiry a process also rolls back transactions of
	// kinds that it does not have, if their rule is ExpiresAlways.
	UnknownKindGrace time.Duration

	// The accepted lists of queues.
	AcceptedPollInterval time.Duration // interval at which each replica reads the lists
	AcceptedQueryTimeout time.Duration // for one query about the lists
	// Shortest time for which moving keys are refused, until all replicas know
	// the new list.
	AcceptPause time.Duration

	// Deliveries that their requests did not finish.
	PollInterval time.Duration // interval of the search for due rows, and of each quiet poller
	// Interval of the search for published messages, while no notifications
	// announce them.
	PublishedPollInterval time.Duration
	CallTimeout           time.Duration // for one delivery, or the answer to one check-back
	FirstBackoff          time.Duration // pause after the first failed delivery; it doubles
	// Longest pause between two tries. Nothing tells when a refusal ends, so
	// waiting messages follow up to this much later.
	MaxBackoff time.Duration
	// Delay before a message that was taken over from another lease holder is
	// checked for duplicates. A duplicate that arrives even later is not counted.
	RecountAfter time.Duration

	// Evidence of what happened to requests of earlier lease holders.
	ProbeInterval time.Duration // interval at which each broker is asked for a sign of life
	// Wait for an index probe before another one is sent, and before the index
	// counts as failing if the probe is in its queue.
	IndexProbeTimeout time.Duration
	AssumedIndexLag   time.Duration // assumed lag of a broker's queues behind its log when it cannot be measured
	EvidenceWait      time.Duration // longest pause of a row before the evidence of its broker is checked again
}

// The range of a kind's timeout, and the timeout of a kind that sets none.
const (
	MinLocalTimeout     = time.Millisecond
	MaxLocalTimeout     = time.Minute // a local transaction holds its row's key and a connection for this time
	DefaultLocalTimeout = 5 * time.Second
)

// Values of the header Retry-After.
const (
	RetryAfter = 2 * time.Second // a server is away, or a shard key is stuck: long enough to refresh a broker's route
	RetrySoon  = time.Second     // something is full, and has room again after a few requests
)

// Limits that do not depend on how fast the servers are.
const (
	ClockSkew   = 10 * time.Minute // largest difference between the clocks of broker, database and service
	AnswerSlack = 10 * time.Second // to write an HTTP answer

	// FollowSlack is how long a request waits for a running one with the same
	// id beyond that one's deadline. Without it, the client could be told
	// "still running" just before the answer is ready.
	FollowSlack = AnswerSlack / 2

	// BacklogAge is the age of its first pending row at which an ordered key has
	// a backlog. Requests do not wait for such a key's messages.
	BacklogAge = time.Second

	// HeadStart is how long the writer of a row in the ordered outbox keeps trying to
	// claim it. Polls skip the row meanwhile, or each poll of each replica would search
	// the ordered keys of a busy topic.
	HeadStart = 250 * time.Millisecond

	// DecisionWait is how long a decision waits for its message to become
	// visible, if the client asks for that.
	DecisionWait = 10 * time.Second

	// By default, a broker answers after this time although its slave has not
	// confirmed the message.
	slaveTimeout = 3 * time.Second

	// MaxSendTries limits the half messages for one request, and the tries of a
	// message that was certainly not sent.
	MaxSendTries  = 2
	maxBusyPauses = 4 // 0.75 s on average, 1.5 s at most: enough for a broker to warm up
)

// DefaultTiming fits brokers and databases with their default settings.
func DefaultTiming() Timing {
	const (
		statement = 5 * time.Second
		reply     = 5 * time.Second // enough to time out on one name server and ask another
	)
	return Timing{
		WriteTimeout:       1500 * time.Millisecond, // even a busy process gets from COMMIT to the socket faster
		ArrivalTimeout:     3 * time.Second,         // a lost packet is sent again several times within this time
		BrokerQueueTimeout: 3 * time.Second,         // the broker's default
		Slack:              time.Second,

		HeaderTimeout: 5 * time.Second,
		BodyTimeout:   30 * time.Second, // enough for the largest body at 1.4 Mbit/s
		IdleTimeout:   2 * time.Minute,
		// Longer than a burst lasts; under overload, requests still wait at
		// most this long.
		AdmissionTimeout: 2 * time.Second,
		KeyHeadTimeout:   500 * time.Millisecond,
		ShardKeyTimeout:  2 * time.Second,
		AsyncTimeout:     30 * time.Second,

		ConnectTimeout:  3 * time.Second, // less would fail a server that is only slow
		ReplyTimeout:    reply,
		RefreshTimeout:  500 * time.Millisecond, // short, because a half message or a running lease waits meanwhile
		RefreshAfter:    time.Second,            // lists in memory are refreshed only every few seconds
		SendTimeout:     slaveTimeout + 500*time.Millisecond,
		ShortTimeout:    time.Second, // short, because the client waits and the outbox can take the message
		BusyPause:       100 * time.Millisecond,
		EndTimeout:      2 * time.Second,
		RollbackTimeout: time.Second, // an unconfirmed rollback is repeated after a check-back

		FallbackAfter: 50 * time.Millisecond, // the queue of a busy key fills in twice this time
		PaceMargin:    20 * time.Millisecond, // the next messages for all other brokers wait meanwhile
		LookupAfter:   50 * time.Millisecond, // healthy servers answer sooner

		LocalTimeout: DefaultLocalTimeout,
		LocalRuns:    6,
		RerunPause:   4 * time.Millisecond,
		// The whole batch waits; less than the second in which PostgreSQL
		// detects a deadlock.
		BatchTimeout:   100 * time.Millisecond,
		HangGrace:      2 * time.Second, // lets the server's statement_timeout fire first, if the server is alive
		ConfirmTimeout: 2 * time.Second,
		OutcomeTimeout: 2 * time.Second, // enough to replace a broken connection

		StatementTimeout:    statement,
		LeaseUpdateTimeout:  2 * time.Second, // a lease that is not released ends by itself
		FenceTimeout:        time.Second,
		ConfirmWriteTimeout: statement,
		CountsTimeout:       time.Second,     // the write takes a connection from requests, and delays a stop
		PingAfter:           5 * time.Second, // a connection may have been cut without notice
		PingTimeout:         time.Second,
		IdleInTransaction:   MaxLocalTimeout,

		AskLease:         reply + 3*statement, // one question and one decision in a slow database
		MinAskInterval:   5 * time.Second,
		UnknownKindGrace: 10 * time.Minute, // processes that have the kind ask their participant first

		AcceptedPollInterval: 2 * time.Second,
		AcceptedQueryTimeout: 3 * time.Second,
		AcceptPause:          10 * time.Second,

		PollInterval:          250 * time.Millisecond,
		PublishedPollInterval: 3 * time.Millisecond,
		CallTimeout:           3 * time.Second,
		FirstBackoff:          500 * time.Millisecond,
		MaxBackoff:            2 * time.Second,
		RecountAfter:          30 * time.Second,

		ProbeInterval:     500 * time.Millisecond,
		IndexProbeTimeout: 5 * time.Second,
		AssumedIndexLag:   30 * time.Second,
		EvidenceWait:      5 * time.Second,
	}
}

// Lease is how long a holder has the exclusive right to deliver a row. When it
// ends, the broker has executed or dropped everything that the holder sent,
// unless the broker was stopped.
func (t Timing) Lease() time.Duration {
	return t.WriteTimeout + t.ArrivalTimeout + t.BrokerQueueTimeout + t.Slack
}

// AsleepInterval is the interval of a search for work while wake-ups announce new
// work. It is short enough to notice a silent process before its leases end.
func (t Timing) AsleepInterval() time.Duration { return min(t.MaxBackoff, t.Lease()/4) }

// QuietPeriod is the time before the end of a lease in which no frame of its holder
// can reach the broker any more.
func (t Timing) QuietPeriod() time.Duration { return t.BrokerQueueTimeout + t.Slack }

// WaitAfterProbe is how long to wait after a broker has answered a probe. By
// then, the broker has executed or dropped every request that reached it before
// the probe. A part of Slack lets the broker's threads start on requests that
// it has read.
func (t Timing) WaitAfterProbe() time.Duration { return t.BrokerQueueTimeout + t.Slack/5 }

// IndexProbePeriod is how long a broker's index is probed after a delivery last
// needed it. A waiting row asks twice in this time.
func (t Timing) IndexProbePeriod() time.Duration { return 2 * t.EvidenceWait }

// EvidenceLag is the age of a broker's evidence up to which its rows are claimed.
func (t Timing) EvidenceLag() time.Duration { return 3 * t.EvidenceWait }

// EvidenceStuck is the wait for evidence after which the service reports the
// rows as stuck.
func (t Timing) EvidenceStuck() time.Duration { return 4 * t.EvidenceLag() }

// SearchPause is the pause of a row while its message is searched in a long queue.
func (t Timing) SearchPause() time.Duration { return 2 * t.FirstBackoff }

// backoffSum is the sum of n pauses, each twice as long as the one before.
func backoffSum(first time.Duration, n int) time.Duration { return first * (1<<n - 1) }

// Stages has the longest time of each stage of a request. A stage that ends
// early leaves its time to later ones; no stage can take the time of others.
type Stages struct {
	Replay  time.Duration // to look for an earlier request with the same id
	KeyLock time.Duration // to wait for earlier requests of the same ordered shard key
	Route   time.Duration // to pick a queue
	Half    time.Duration // to store a half message, or the message of a request without a transaction
	Runs    time.Duration // for all runs of the local transaction
	Outcome time.Duration // to find out the outcome when the database does not tell it
	End     time.Duration // to end the half message
}

// Total is the longest time of a request.
func (s Stages) Total() time.Duration {
	return s.Replay + s.KeyLock + s.Route + s.Half + s.Runs + s.Outcome + s.End
}

// Stages returns the times of a request of the kind. It assumes the worst case in
// each stage.
func (t Timing) Stages(kind *Kind) Stages {
	s := Stages{
		Replay: t.ReplayTime(),
		Route:  t.ReplyTimeout,
		// The request may first wait for a batch and fail in it, and may wait
		// for a connection for the kind's timeout. Each run then has the whole
		// timeout, because PostgreSQL needs a second to detect a deadlock.
		Runs: 2*t.BatchTimeout + kind.Timeout + time.Duration(t.LocalRuns)*kind.Timeout +
			backoffSum(2*t.RerunPause, t.LocalRuns-1),
		Outcome: t.HangGrace + t.ConfirmTimeout + t.StatementTimeout,
		End: max(t.KeyHeadTimeout+t.LeaseUpdateTimeout+t.RefreshTimeout+t.EndTimeout+t.LeaseUpdateTimeout,
			t.RollbackTimeout),
	}

	switch {
	case kind.IsExternal(): // only its row is written
		s.Runs = t.StatementTimeout
		if kind.External.HoldsKey {
			s.KeyLock = kind.Timeout
			s.Runs = t.StatementTimeout + t.ShardKeyTimeout
		}
	case kind.Ordered:
		s.KeyLock = kind.Timeout
	}

	// If no queue can be used now, the last known ones are read.
	if kind.Via == ViaOutbox || kind.Fallback == FallbackOutbox {
		s.Route += t.AcceptedQueryTimeout
	}
	if kind.Via != ViaOutbox {
		s.Half = t.sendTime()
	}

	return s
}

// sendTime is the time for a message that is tried, refused because its queue is
// gone, and routed again.
func (t Timing) sendTime() time.Duration {
	return backoffSum(t.BusyPause, maxBusyPauses) + MaxSendTries*(t.SendTimeout+t.RollbackTimeout) + t.RefreshTimeout
}

// MessageStages returns the times of a request without a transaction.
func (t Timing) MessageStages() Stages {
	return Stages{Route: t.ReplyTimeout + t.ShortTimeout, Half: t.sendTime()}
}

// ReplayTime returns the time in which a request finds an earlier one with its id.
func (t Timing) ReplayTime() time.Duration { return t.OutcomeTimeout + t.StatementTimeout }

// DecisionStages returns the times of a request that decides prepared
// transactions.
func (t Timing) DecisionStages() Stages {
	return Stages{
		Replay:  t.StatementTimeout,
		Runs:    t.StatementTimeout,
		Outcome: t.StatementTimeout,
		End: t.KeyHeadTimeout + t.LeaseUpdateTimeout + t.RefreshTimeout + t.EndTimeout +
			t.LeaseUpdateTimeout + DecisionWait,
	}
}

// LongestRequest is the longest time of any request, with or without a transaction of
// one of the kinds.
func (t Timing) LongestRequest(kinds []*Kind) time.Duration {
	longest := max(t.MessageStages().Total(), t.DecisionStages().Total())
	for _, kind := range kinds {
		longest = max(longest, t.Stages(kind).Total())
	}
	return longest
}

// AnswerTimeout is the longest time from the header of an HTTP request to the end of
// its answer. It covers the arrival of the body, the wait at the Gate, the
// longest request, and FollowSlack.
func (t Timing) AnswerTimeout(kinds []*Kind) time.Duration {
	return t.BodyTimeout + t.AdmissionTimeout + t.LongestRequest(kinds) + AnswerSlack
}

// Validate returns an error if durations contradict one another or the kinds.
// The service does not start with such a Timing.
func (t Timing) Validate(kinds []*Kind) error {
	var errs []error
	fields := reflect.ValueOf(t)
	for i := range fields.NumField() {
		if fields.Field(i).Int() <= 0 {
			errs = append(errs, fmt.Errorf("%s is not positive", fields.Type().Field(i).Name))
		}
	}

	for _, rule := range []struct {
		less, more time.Duration
		why        string
	}{
		{t.WriteTimeout + t.CallTimeout, t.Lease(), "a delivery ends before its lease does"},
		{t.WriteTimeout + t.EndTimeout, t.Lease(), "a request waits for END_TRANSACTION's reply while its lease lasts"},
		{slaveTimeout, t.SendTimeout, "a broker without its slave answers before the send times out"},
		{t.ShortTimeout, slaveTimeout, "a broker that waits for its slave is noticed"},
		{t.FenceTimeout, min(t.OutcomeTimeout, t.CallTimeout), "a fence times out before its caller does"},
		{t.ConfirmTimeout, t.CallTimeout, "a check-back learns that no standby confirms"},
		{t.LeaseUpdateTimeout, t.StatementTimeout, "releasing a lease times out before other statements do"},
		{t.WaitAfterProbe() + 2*t.ProbeInterval, t.EvidenceLag(), "rows are claimed while evidence arrives on time"},
		{MaxLocalTimeout, t.IdleInTransaction + t.HangGrace, "no session is ended while its local transaction may run"},
		{t.ReplyTimeout + 2*t.StatementTimeout, t.AskLease, "one process at a time asks about a transaction"},
		{
			t.AcceptedPollInterval + 2*t.AcceptedQueryTimeout,
			t.AcceptPause,
			"all replicas know a new list of queues when it is used",
		},
	} {
		if rule.less >= rule.more {
			errs = append(errs, fmt.Errorf("%s is not less than %s, so it is not true that %s",
				rule.less, rule.more, rule.why))
		}
	}

	for _, kind := range kinds {
		if kind.Timeout < MinLocalTimeout || kind.Timeout > MaxLocalTimeout {
			errs = append(errs, fmt.Errorf("kind %s: the timeout %s is not between %s and %s",
				kind.Name, kind.Timeout, MinLocalTimeout, MaxLocalTimeout))
		}
	}

	return errors.Join(errs...)
}
