package rocketmq

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// proxiedMessage returns a message as it goes to the proxy, which sets
// RocketMQ's own properties itself.
func proxiedMessage(m *txn.Message, t proxy.MessageType, group string) *proxy.Message {
	message := &proxy.Message{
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
	case t == proxy.TypeTransaction:
		message.BornHost = bornHost()
	}

	for _, p := range properties(m) {
		switch p.Name {
		case remoting.PropKeys:
			message.Keys = strings.Fields(p.Value)
		case remoting.PropTags:
			message.Tag = p.Value
		case remoting.PropMessageGroup: // the proxy sets it to the group that picks the queue
		case propTraceparent:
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
func (p *Proxied) Refusals(_ context.Context, m *txn.Message) (refusals []*txn.SendError) {
	refuse := func(field, words string) { refusals = append(refusals, invalidFieldError(field, words)) }

	known := p.cachedRoute(m.Topic)
	delayed := m.DelayLevel > 0 || !m.DeliverAt.IsZero()
	switch {
	case m.DelayLevel > 0:
		refuse(txn.FieldDelayLevel, "there are no delay levels behind a proxy: use deliver_at")
	case known == nil, known.Accepts(proxy.TypeUnspecified): // the type is unknown while a broker is down
	case delayed && !known.Accepts(proxy.TypeDelay):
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
	if answer, ok := errors.AsType[*proxy.StatusError](err); ok {
		switch answer.Code {
		case proxy.CodeMasterPersistence:
			return remoting.FlushDiskTimeout, true
		case proxy.CodeSlavePersistence:
			return remoting.FlushSlaveTimeout, true
		case proxy.CodeHANotAvailable:
			return remoting.SlaveNotAvailable, true
		}
	}

	return remoting.SendOK, false
}

// proxyAnswers maps a proxy's status codes to their meaning. Other codes from
// 40000 to 40099 refuse the message for good. After any other answer, the
// message may be stored.
var proxyAnswers = map[proxy.Code]struct {
	meaning answerMeaning
	name    string
	text    string // see the type knownAnswer
}{
	proxy.CodeIllegalTopic:  {queueGone, "ILLEGAL_TOPIC", textNoTopic},
	proxy.CodeTopicNotFound: {queueGone, "TOPIC_NOT_FOUND", textNoTopic},
	proxy.CodeForbidden:     {queueGone, "FORBIDDEN", textNotPermitted},
	proxy.CodeTypeConflict: {
		refusedBySettings,
		"MESSAGE_PROPERTY_CONFLICT_WITH_TYPE",
		"topic %s has no message type, or another one than the proxy has reported",
	},
	proxy.CodeUnauthorized: {
		refusedBySettings,
		"UNAUTHORIZED",
		"the proxy refuses the service's access key, or its rights on topic %s",
	},
	proxy.CodePaymentRequired:    {refusedBySettings, "PAYMENT_REQUIRED", ""},
	proxy.CodeNotImplemented:     {notStored, "NOT_IMPLEMENTED", ""},
	proxy.CodeTooManyRequests:    {busy, "TOO_MANY_REQUESTS", ""},
	proxy.CodeTooLarge:           {tooLarge, "PAYLOAD_TOO_LARGE", textTooLarge},
	proxy.CodeBodyTooLarge:       {tooLarge, "MESSAGE_BODY_TOO_LARGE", textTooLarge},
	proxy.CodePropertiesTooLarge: {tooLarge, "MESSAGE_PROPERTIES_TOO_LARGE", textTooLarge},
	proxy.CodeProxyTimeout:       {maybeStored, "PROXY_TIMEOUT", ""},
}

// remarkNotConnected appears in a proxy's answer when it could not reach the broker.
const remarkNotConnected = "RemotingConnectException"

// remarkUnavailable begins a broker's text for remoting.CodeServiceUnavailable, as
// with a full disk (SendMessageProcessor).
const remarkUnavailable = "service not available now"

// brokerIsDown reports whether the proxy answered that it cannot connect to the
// broker.
func brokerIsDown(err error) bool {
	answer, answered := errors.AsType[*proxy.StatusError](err)
	return answered && strings.Contains(answer.Message, remarkNotConnected)
}

// proxiedError is the error of a message that the proxy did not confirm.
func proxiedError(m *txn.Message, err error) *txn.SendError {
	answer, answered := errors.AsType[*proxy.StatusError](err)
	switch {
	case errors.Is(err, proxy.ErrNotSent):
		return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable, Cause: err}
	case !answered:
		return &txn.SendError{Outcome: txn.MaybeSent, Reason: txn.ReasonSilent, Cause: err}
	}

	known, ok := proxyAnswers[answer.Code]
	field := ""
	refusal, refused := findRefusal(answer.Message)
	switch {
	case answer.Code == proxy.CodeIllegalDeliveryTime:
		known.meaning = invalid
		known.name = "ILLEGAL_DELIVERY_TIME"
		field = txn.FieldDeliverAt
		known.text = "is further ahead than the proxy accepts (maxDelayTimeMills, one day by default)"
	case ok:
	case answer.Code/100 == 400:
		known.meaning = invalid
	case brokerIsDown(err), strings.Contains(answer.Message, remarkUnavailable):
		known.meaning = notStored
	case refused:
		known.meaning = refusal.meaning
		known.text = refusal.text
		field = refusal.field
	default: // the proxy passes on the broker's error text, but not its code
		candidate := classify(&remoting.BrokerError{Code: remoting.CodeSystemError, Remark: answer.Message})
		known.meaning = candidate.meaning
		if candidate.dledgerMeaning != (answerMeaning{}) {
			known.meaning = candidate.dledgerMeaning
		}
	}

	if known.name == "" {
		known.name = "code " + strconv.Itoa(int(answer.Code))
	}
	if remark := sanitizeRemark(answer.Message); remark != "" {
		known.name += " (" + remark + ")"
	}

	words := strings.Replace(known.text, "%s", m.Topic, 1)
	if words == "" && known.meaning == invalid {
		words = "the proxy refused the message: " + known.name
	}

	return &txn.SendError{
		Outcome: known.meaning.outcome,
		Reason:  known.meaning.reason,
		Field:   field,
		Detail:  words,
		Answer:  known.name,
		Limit:   bodyLimit(answer.Message),
		Cause:   err,
	}
}

// findRefusal finds a broker's final refusal in the error text that a proxy
// passes on.
func findRefusal(text string) (knownAnswer, bool) {
	for _, candidate := range knownAnswers {
		if candidate.meaning.outcome == txn.RefusedForGood && candidate.remark != "" &&
			strings.Contains(text, candidate.remark) {
			return candidate, true
		}
	}
	return knownAnswer{}, false
}
