package rocketmq

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Only this file turns errors of connections, and of rocketmq-client-go, into a
// txn.SendError.

// messageError returns the error for a message that was not accepted. The last
// argument looks up the meaning of a broker's answer.
func messageError(topic string, err error, classifyAnswer func(*remoting.BrokerError) knownAnswer) *txn.SendError {
	answer, answered := errors.AsType[*remoting.BrokerError](err)
	switch {
	case errors.Is(err, remoting.ErrNoRoute):
		return NoQueueError(err, textNoRoute, topic)
	case errors.Is(err, remoting.ErrInvalid):
		return &txn.SendError{
			Outcome: txn.RefusedForGood,
			Reason:  txn.ReasonInvalid,
			Detail:  "RocketMQ does not accept the format of the message",
			Cause:   err,
		}
	case !answered:
		return callError(err)
	}

	known := classifyAnswer(answer)
	e := answerError(known.meaning.outcome, known.meaning.reason, answer, err)
	e.Field = known.field
	e.Detail = strings.Replace(known.text, "%s", topic, 1)
	e.Limit = BodyLimit(answer.Remark)

	if known.text != textSignature && (answer.Code == remoting.CodeNoPermission || known.meaning == refusedBySettings) {
		e.Detail += ": " + e.Answered()
	}

	return e
}

// bodyLimitPattern finds the limit in the error texts of brokers
// (SendMessageProcessor) and of proxies (SendMessageActivity). Early 4.9
// brokers always say "128k", whatever their limit is, so that text does not
// match.
var bodyLimitPattern = regexp.MustCompile(`body (?:length limit|size cannot exceed the max) (\d+)B?\b`)

// BodyLimit returns the size limit that an error text names, in bytes, or 0.
func BodyLimit(text string) int {
	match := bodyLimitPattern.FindStringSubmatch(text)
	if match == nil {
		return 0
	}

	limit, err := strconv.Atoi(match[1])
	if err != nil {
		return 0
	}

	return limit
}

// InvalidFieldError returns the error for a message that the broker would refuse
// because of one of its fields.
func InvalidFieldError(field, words string) *txn.SendError {
	return &txn.SendError{Outcome: txn.RefusedForGood, Reason: txn.ReasonInvalid, Field: field, Detail: words}
}

// oneWayError returns the error for a message that could not be handed to the
// connection.
func oneWayError(m *txn.Message, err error) error {
	if err == nil {
		return nil
	}
	return messageError(m.Topic, err, classify)
}

// UnsafeStoreError returns the error for a message that the broker stored less safely
// than it is configured to.
func UnsafeStoreError(status remoting.SendStatus, outcome txn.SendOutcome) *txn.SendError {
	return &txn.SendError{
		Outcome: outcome,
		Reason:  txn.ReasonFailed,
		Answer:  status.String() + " (" + statusMeanings[status] + ")",
		Cause:   errors.New("stored with " + status.String() + " only"),
	}
}

// goneRemarks are the broker's error texts (EndTransactionProcessor) when it
// finds another message, or none, at the offset of a half message. That happens
// after it has deleted the half message or lost its disk. The last text is from
// an exception, which the broker throws if the other message has no producer
// group.
var goneRemarks = []string{
	"Find prepared transaction message failed",
	"The transaction state table offset wrong",
	"The commit log offset wrong",
	"The producer group wrong",
	"EndTransactionProcessor.checkPrepareMessage(",
}

// endError returns the error for an END_TRANSACTION. The broker certainly did
// not execute it if it is busy, unavailable or refuses the end, or if it has no
// such half message. After other answers, that is not certain.
func endError(err error) error {
	answer, answered := errors.AsType[*remoting.BrokerError](err)
	unconfirmed, unsent := errors.AsType[*remoting.UnconfirmedError](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, remoting.ErrNoMessage):
		return HalfGoneError(err)
	case unsent:
		return QueryError(unconfirmed.Cause, "looking for the half message")
	case !answered:
		return callError(err)
	}

	switch answer.Code {
	case remoting.CodeSystemBusy, remoting.CodeServiceUnavailable, remoting.CodeIllegalOperation,
		remoting.CodeMessageIllegal, remoting.CodeNoPermission, remoting.CodeSlaveNotAvailable:
		return answerError(txn.Unsent, txn.ReasonFailed, answer, err)
	case remoting.CodeSystemError:
		inRemark := func(text string) bool { return strings.Contains(answer.Remark, text) }
		if slices.ContainsFunc(goneRemarks, inRemark) {
			return answerError(txn.Unsent, txn.ReasonHalfGone, answer, err)
		}
	}

	return answerError(txn.MaybeSent, txn.ReasonFailed, answer, err)
}

// HalfGoneError returns the error for an END_TRANSACTION whose half message is no
// longer where it was stored.
func HalfGoneError(cause error) error {
	return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonHalfGone, Cause: cause}
}

func answerError(
	outcome txn.SendOutcome, reason txn.SendReason, answer *remoting.BrokerError, err error,
) *txn.SendError {
	return &txn.SendError{Outcome: outcome, Reason: reason, Answer: describeAnswer(answer), Cause: err}
}

// callError returns the error for a request that got no answer.
func callError(err error) *txn.SendError {
	if errors.Is(err, remoting.ErrNotSent) {
		return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable, Cause: err}
	}
	return &txn.SendError{Outcome: txn.MaybeSent, Reason: txn.ReasonSilent, Cause: err}
}

// QueryError returns the error for a read-only request; the argument action
// describes the request. Such a request changes nothing, so outcome and reason
// are the same whether or not the broker answered.
func QueryError(err error, action string) error {
	if err == nil {
		return nil
	}

	e := &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnanswered, Cause: fmt.Errorf("%s: %w", action, err)}
	if answer, ok := errors.AsType[*remoting.BrokerError](err); ok {
		e.Answer = describeAnswer(answer)
	}

	return e
}

// routeError returns the error for a topic without a known route.
func routeError(topic string, err error) *txn.SendError {
	if remoting.IsCode(err, remoting.CodeTopicNotExist) {
		return NoQueueError(err, TextNoTopic, topic)
	}

	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonUnreachable,
		Detail:  fmt.Sprintf(textNoRoute, topic),
		Cause:   err,
	}
}

// NoQueueError returns the error for a topic that does not exist or has no
// usable queue.
func NoQueueError(cause error, format string, args ...any) *txn.SendError {
	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonNoQueue,
		Detail:  fmt.Sprintf(format, args...),
		Cause:   cause,
	}
}

// SettingsError returns the error for a topic whose settings do not allow the
// request.
func SettingsError(cause error, format string, args ...any) *txn.SendError {
	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonSettings,
		Detail:  fmt.Sprintf(format, args...),
		Cause:   cause,
	}
}
