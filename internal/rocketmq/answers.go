package rocketmq

import (
	"cmp"
	"strings"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// answerMeaning says what a broker's answer proves about a message, and the reason.
type answerMeaning struct {
	outcome txn.SendOutcome
	reason  txn.SendReason
}

var (
	// The broker failed, or its answer is unknown; it may have stored the
	// message before that.
	maybeStored = answerMeaning{txn.MaybeSent, txn.ReasonFailed}

	notStored = answerMeaning{txn.Unsent, txn.ReasonFailed} // the service can send the message again
	busy      = answerMeaning{txn.Unsent, txn.ReasonBusy}   // the service can send the message again after a pause

	// The broker was busy, or has stored the message and its DLedger followers
	// confirm late.
	busyOrLate = answerMeaning{txn.MaybeSent, txn.ReasonBusy}

	// The topic or the queue does not exist, or must not be written now.
	queueGone = answerMeaning{txn.Unsent, txn.ReasonNoQueue}

	// The broker refuses all such messages until somebody changes its settings
	// or permissions.
	refusedBySettings = answerMeaning{txn.Unsent, txn.ReasonSettings}

	tooLarge = answerMeaning{txn.RefusedForGood, txn.ReasonTooLarge}
	invalid  = answerMeaning{txn.RefusedForGood, txn.ReasonInvalid}
)

// knownAnswer is one possible answer of a broker, with its meaning. text is
// safe to show to API clients; %s in it stands for the topic.
type knownAnswer struct {
	code    int
	remark  string // a substring of the remark, the broker's error text; empty: any remark
	meaning answerMeaning
	field   string // the field that is not valid
	text    string

	// dledgerMeaning replaces meaning for brokers that replicate with DLedger,
	// RocketMQ's Raft log. There, the same answer can mean that a quorum
	// confirmed too late (DLedgerCommitLog). It is zero if DLedger makes no
	// difference. dledgerBeforeVersion is the first broker version in which it
	// no longer applies; 0: it always applies.
	dledgerMeaning       answerMeaning
	dledgerBeforeVersion int
}

// Texts for API clients; %s stands for the topic.
const (
	TextNoTopic      = "topic %s does not exist"
	textNoBroker     = txn.UnknownTopicPrefix + "%s exists, because no broker is available"
	textNoRoute      = "no name server has a route for topic %s"
	TextNotPermitted = "the broker does not permit writing to topic %s"
	textSignature    = "the broker refused the signature: the service's access key or secret key is wrong"
	TextTooLarge     = "the broker refused the message: payload or properties are larger than it accepts"
	textNoTimer      = "the broker does not deliver at a given time: its timerWheelEnable is off"
	textTooFarAhead  = "is further ahead than the broker accepts (timerMaxDelaySec)"
	textKeyMissing   = "at least one key is required: the topic is compacted (cleanup.policy=COMPACTION), " +
		"and RocketMQ keeps the last message of each key"
)

// knownAnswers lists the answers of RocketMQ 4.9 to 5.5 to SEND_MESSAGE and
// SEND_BATCH_MESSAGE (SendMessageProcessor and its base class,
// MessageExtEncoder, AclException, BrokerFastFailure). The first match counts.
// Some codes have several meanings, which the remark tells apart.
var knownAnswers = []knownAnswer{
	{
		code:    remoting.CodeMessageIllegal,
		remark:  "message key is missing",
		meaning: invalid,
		field:   txn.FieldKeys,
		text:    textKeyMissing,
	},
	{
		code:    remoting.CodeMessageIllegal,
		remark:  "timer message illegal",
		meaning: invalid,
		field:   txn.FieldDeliverAt,
		text:    textTooFarAhead,
	},
	{code: remoting.CodeMessageIllegal, remark: "length not matched", meaning: tooLarge, text: TextTooLarge},
	{code: remoting.CodeMessageIllegal, remark: "must be less", meaning: tooLarge, text: TextTooLarge},
	{code: remoting.CodeMessageIllegal, meaning: invalid, text: "the broker refused the message as illegal"},

	{
		code:    remoting.CodeSystemError,
		remark:  "timer message is not enabled",
		meaning: invalid,
		field:   txn.FieldDeliverAt,
		text:    textNoTimer,
	},
	{code: remoting.CodeSystemError, remark: "timer message is under flow control", meaning: busy},
	{
		code:    remoting.CodeSystemError,
		remark:  "size exceeded",
		meaning: tooLarge,
		text:    "the broker refused the batch: it is larger than it accepts (maxMessageSize)",
	},
	{
		code:           remoting.CodeSystemError,
		remark:         "in-sync replicas not enough",
		meaning:        notStored,
		dledgerMeaning: maybeStored,
	},
	// From 5.3.0 on, this is code 2.
	{
		code:                 remoting.CodeSystemError,
		remark:               "[PC_SYNCHRONIZED]",
		meaning:              busy,
		dledgerMeaning:       busyOrLate,
		dledgerBeforeVersion: remoting.VersionTimer,
	},
	{code: remoting.CodeSystemError, remark: "start flow control for a while", meaning: busy},
	{code: remoting.CodeSystemError, remark: "broker unable to service", meaning: notStored},
	{code: remoting.CodeSystemError, remark: "create mapped file failed", meaning: notStored},
	{code: remoting.CodeSystemError, remark: "LMQ_CONSUME_QUEUE_NUM_EXCEEDED", meaning: notStored},
	// From 5.0 on, this is CodeInvalidParameter.
	{code: remoting.CodeSystemError, remark: "request queueId[", meaning: queueGone},
	{code: remoting.CodeSystemError, meaning: maybeStored},

	{code: remoting.CodeSystemBusy, meaning: busy},
	{code: remoting.CodeFlowControl, meaning: busy},
	{code: remoting.CodeNotSupported, meaning: notStored},
	{code: remoting.CodeServiceUnavailable, meaning: notStored},
	// Only without the message's offsets; with them, the message is stored and
	// this code is its status.
	{code: remoting.CodeSlaveNotAvailable, meaning: notStored},
	{
		code:    remoting.CodeNoPermission,
		remark:  "sending transaction message is forbidden",
		meaning: refusedBySettings,
		text:    "the broker takes no half messages (rejectTransactionMessage)",
	},
	{code: remoting.CodeNoPermission, remark: "AclException", meaning: refusedBySettings, text: TextNotPermitted},
	// Access control 2.0.
	{
		code:    remoting.CodeNoPermission,
		remark:  "has no permission to access",
		meaning: refusedBySettings,
		text:    TextNotPermitted,
	},
	{code: remoting.CodeNoPermission, meaning: queueGone, text: TextNotPermitted},
	{code: remoting.CodeTopicNotExist, meaning: queueGone, text: TextNoTopic},
	{code: remoting.CodeInvalidParameter, meaning: queueGone},
	{code: remoting.CodeNotLeader, meaning: queueGone},
	{code: remoting.CodeIllegalOperation, meaning: notStored},
	{code: remoting.CodeGoAway, meaning: notStored},
}

// classify returns the meaning of an answer. An unknown answer proves nothing.
func classify(answer *remoting.BrokerError) knownAnswer {
	if remoting.IsUnauthenticated(answer) {
		return knownAnswer{code: answer.Code, meaning: refusedBySettings, text: textSignature}
	}

	for _, known := range knownAnswers {
		if known.code == answer.Code && strings.Contains(answer.Remark, known.remark) {
			return known
		}
	}

	return knownAnswer{code: answer.Code, meaning: maybeStored}
}

// ClassifyRemark returns the meaning of a broker's error text whose code is not
// known. The broker may replicate with DLedger. %s in the result's Detail stands
// for the topic.
func ClassifyRemark(remark string) txn.SendError {
	for _, known := range knownAnswers {
		if known.meaning.outcome == txn.RefusedForGood && known.remark != "" && strings.Contains(remark, known.remark) {
			return txn.SendError{Outcome: txn.RefusedForGood, Reason: known.meaning.reason, Field: known.field, Detail: known.text}
		}
	}

	known := classify(&remoting.BrokerError{Code: remoting.CodeSystemError, Remark: remark})
	meaning := cmp.Or(known.dledgerMeaning, known.meaning)
	return txn.SendError{Outcome: meaning.outcome, Reason: meaning.reason}
}
