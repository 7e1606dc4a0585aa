package proxy

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// wireMessage returns a message as it goes to the proxy, which sets
// RocketMQ's own properties itself.
func wireMessage(m *txn.Message, t wire.MessageType, group string) *wire.Message {
	message := &wire.Message{
		Topic:      m.Topic,
		Type:       t,
		UniqKey:    m.UniqKey,
		Group:      group,
		Properties: make(map[string]string),
		Body:       m.Body,
		BornAt:     time.Now(),
		DeliverAt:  m.DeliverAt,
	}
	switch {
	case m.IsProbe():
		message.BornHost = probeBornHost
	case t == wire.TypeTransaction:
		message.BornHost = bornHost()
	}

	for _, p := range rocketmq.Properties(m) {
		switch p.Name {
		case remoting.PropKeys:
			message.Keys = strings.Fields(p.Value)
		case remoting.PropTags:
			message.Tag = p.Value
		case remoting.PropMessageGroup: // the proxy sets it to the group that picks the queue
		case rocketmq.PropTraceparent:
			if m.TraceFitsProxy() {
				message.Properties[p.Name] = p.Value
			}
		default:
			message.Properties[p.Name] = p.Value
		}
	}

	return message
}

// Refusals implements messages.Broker. It checks the limits that proxies have
// and brokers do not.
func (p *Client) Refusals(_ context.Context, m *txn.Message) (refusals []*txn.SendError) {
	refuse := func(field, words string) { refusals = append(refusals, rocketmq.InvalidFieldError(field, words)) }

	known := p.cachedRoute(m.Topic)
	delayed := m.DelayLevel > 0 || !m.DeliverAt.IsZero()
	switch {
	case m.DelayLevel > 0:
		refuse(txn.FieldDelayLevel, "there are no delay levels behind a proxy: use deliver_at")
	case known == nil, known.Accepts(wire.TypeUnspecified): // the type is unknown while a broker is down
	case delayed && !known.Accepts(wire.TypeDelay):
		refuse(txn.FieldDeliverAt, "the topic takes no delayed messages: behind a proxy, its type must be DELAY")
	case !delayed && known.topicType() == txn.TopicDelay:
		refuse(txn.FieldDeliverAt,
			"is required: the topic has the type DELAY, and behind a proxy takes delayed messages only")
	}

	for _, mistake := range m.CheckProxied() {
		refuse(mistake.Pointer[1:], mistake.Message)
	}

	return refusals
}

// unsafeStoreStatus returns the status of a message that the broker stored less
// safely than configured.
func unsafeStoreStatus(err error) (remoting.SendStatus, bool) {
	if answer, ok := errors.AsType[*wire.StatusError](err); ok {
		switch answer.Code {
		case wire.CodeMasterPersistence:
			return remoting.FlushDiskTimeout, true
		case wire.CodeSlavePersistence:
			return remoting.FlushSlaveTimeout, true
		case wire.CodeHANotAvailable:
			return remoting.SlaveNotAvailable, true
		}
	}

	return remoting.SendOK, false
}

// knownAnswers maps a proxy's status codes to their meaning. Other codes from
// 40000 to 40099 refuse the message for good. After any other answer, the
// message may be stored. %s in a Detail stands for the topic.
var knownAnswers = map[wire.Code]txn.SendError{
	wire.CodeIllegalTopic:  unsent(txn.ReasonNoQueue, "ILLEGAL_TOPIC", rocketmq.TextNoTopic),
	wire.CodeTopicNotFound: unsent(txn.ReasonNoQueue, "TOPIC_NOT_FOUND", rocketmq.TextNoTopic),
	wire.CodeForbidden:     unsent(txn.ReasonNoQueue, "FORBIDDEN", rocketmq.TextNotPermitted),
	wire.CodeTypeConflict: unsent(txn.ReasonSettings, "MESSAGE_PROPERTY_CONFLICT_WITH_TYPE",
		"topic %s has no message type, or another one than the proxy has reported"),
	wire.CodeUnauthorized: unsent(txn.ReasonSettings, "UNAUTHORIZED",
		"the proxy refuses the service's access key, or its rights on topic %s"),
	wire.CodePaymentRequired:    unsent(txn.ReasonSettings, "PAYMENT_REQUIRED", ""),
	wire.CodeNotImplemented:     unsent(txn.ReasonFailed, "NOT_IMPLEMENTED", ""),
	wire.CodeTooManyRequests:    unsent(txn.ReasonBusy, "TOO_MANY_REQUESTS", ""),
	wire.CodeTooLarge:           tooLarge("PAYLOAD_TOO_LARGE"),
	wire.CodeBodyTooLarge:       tooLarge("MESSAGE_BODY_TOO_LARGE"),
	wire.CodePropertiesTooLarge: tooLarge("MESSAGE_PROPERTIES_TOO_LARGE"),
	wire.CodeProxyTimeout:       {Outcome: txn.MaybeSent, Reason: txn.ReasonFailed, Answer: "PROXY_TIMEOUT"},
	wire.CodeIllegalDeliveryTime: {
		Outcome: txn.RefusedForGood,
		Reason:  txn.ReasonInvalid,
		Answer:  "ILLEGAL_DELIVERY_TIME",
		Field:   txn.FieldDeliverAt,
		Detail:  "is further ahead than the proxy accepts (maxDelayTimeMills, one day by default)",
	},
}

func unsent(reason txn.SendReason, answer, detail string) txn.SendError {
	return txn.SendError{Outcome: txn.Unsent, Reason: reason, Answer: answer, Detail: detail}
}

func tooLarge(answer string) txn.SendError {
	return txn.SendError{Outcome: txn.RefusedForGood, Reason: txn.ReasonTooLarge, Answer: answer, Detail: rocketmq.TextTooLarge}
}

// remarkNotConnected appears in a proxy's answer when it could not reach the broker.
const remarkNotConnected = "RemotingConnectException"

// remarkUnavailable begins a broker's text for remoting.CodeServiceUnavailable, as
// with a full disk (SendMessageProcessor).
const remarkUnavailable = "service not available now"

// brokerIsDown reports whether the proxy answered that it cannot connect to the
// broker.
func brokerIsDown(err error) bool {
	answer, answered := errors.AsType[*wire.StatusError](err)
	return answered && strings.Contains(answer.Message, remarkNotConnected)
}

// sendError is the error of a message that the proxy did not confirm.
func sendError(m *txn.Message, err error) *txn.SendError {
	answer, answered := errors.AsType[*wire.StatusError](err)
	switch {
	case errors.Is(err, wire.ErrNotSent):
		return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable, Cause: err}
	case !answered:
		return &txn.SendError{Outcome: txn.MaybeSent, Reason: txn.ReasonSilent, Cause: err}
	}

	e, isKnown := knownAnswers[answer.Code]
	switch {
	case isKnown:
	case answer.Code/100 == 400:
		e = txn.SendError{Outcome: txn.RefusedForGood, Reason: txn.ReasonInvalid}
	case brokerIsDown(err), strings.Contains(answer.Message, remarkUnavailable):
		e = txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonFailed}
	default: // the proxy passes on the broker's error text, but not its code
		e = rocketmq.ClassifyRemark(answer.Message)
	}

	if e.Answer == "" {
		e.Answer = "code " + strconv.Itoa(int(answer.Code))
	}
	if remark := rocketmq.SanitizeRemark(answer.Message); remark != "" {
		e.Answer += " (" + remark + ")"
	}

	e.Detail = strings.Replace(e.Detail, "%s", m.Topic, 1)
	if e.Detail == "" && e.Reason == txn.ReasonInvalid {
		e.Detail = "the proxy refused the message: " + e.Answer
	}

	e.Limit = rocketmq.BodyLimit(answer.Message)
	e.Cause = err
	return &e
}
