package proxy

import (
	"errors"
	"fmt"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

// TestProxiedError: an error counts as "unsent" only if the message was
// certainly not stored.
func TestProxiedError(t *testing.T) {
	type answerMeaning struct {
		outcome txn.SendOutcome
		reason  txn.SendReason
	}
	var (
		maybeStored       = answerMeaning{txn.MaybeSent, txn.ReasonFailed}
		notStored         = answerMeaning{txn.Unsent, txn.ReasonFailed}
		busy              = answerMeaning{txn.Unsent, txn.ReasonBusy}
		queueGone         = answerMeaning{txn.Unsent, txn.ReasonNoQueue}
		refusedBySettings = answerMeaning{txn.Unsent, txn.ReasonSettings}
		invalid           = answerMeaning{txn.RefusedForGood, txn.ReasonInvalid}
	)

	answered := func(code wire.Code, message string) error { return &wire.StatusError{Code: code, Message: message} }

	for name, tc := range map[string]struct {
		err  error
		want answerMeaning
	}{
		"no connection": {
			fmt.Errorf("%w: refused", wire.ErrNotSent), answerMeaning{txn.Unsent, txn.ReasonUnreachable},
		},
		"connection lost": {errors.New("reset"), answerMeaning{txn.MaybeSent, txn.ReasonSilent}},
		"flow control":    {answered(wire.CodeTooManyRequests, "flow limit"), busy},
		"broker away": {
			answered(50001, "connect to 10.0.0.1:10911 failed. RemotingConnectException. org.apache"),
			notStored,
		},
		"broker did not answer": {answered(wire.CodeProxyTimeout, ""), maybeStored},
		"broker out of disk":    {answered(50001, "create mapped file failed, server is busy or broken."), notStored},
		"disk full": {
			answered(50001, "CODE: 14  DESC: service not available now. It may be caused by one of the following reasons"),
			notStored,
		},
		"few replicas":          {answered(50001, "the in-sync replicas not enough"), maybeStored},
		"an answer of tomorrow": {answered(59999, ""), maybeStored},
		"another type of topic": {answered(wire.CodeTypeConflict, ""), refusedBySettings},
		"a tag like a|b":        {answered(wire.CodeIllegalTag, "tag cannot contain '|'"), invalid},
		"no topic":              {answered(wire.CodeTopicNotFound, ""), queueGone},
	} {
		got := sendError(&txn.Message{Topic: "t"}, tc.err)
		if got.Outcome != tc.want.outcome || got.Reason != tc.want.reason {
			t.Errorf("%s: got %v, %v, want %v", name, got.Outcome, got.Reason, tc.want)
		}
	}
}

// TestRefusalHasSizeAndLimit: the reason has the limit that the proxy or the
// broker has named.
func TestRefusalHasSizeAndLimit(t *testing.T) {
	const want = rocketmq.TextTooLarge + "; the body has 70000 bytes, and the limit is 65536 bytes (maxMessageSize)"
	m := &txn.Message{Topic: "notes", Body: make([]byte, 70_000)}

	for _, answer := range []*wire.StatusError{
		{Code: wire.CodeBodyTooLarge, Message: "message body size cannot exceed the max 65536"},
		{Code: 50001, Message: "the message is illegal, maybe msg body or properties length not matched. " +
			"msg body length limit 65536B, msg properties length limit 32KB."},
	} {
		if got := txn.FailureReason(txn.WithSize(sendError(m, answer), m)); got != want {
			t.Errorf("code %d: got %q, want %q", answer.Code, got, want)
		}
	}
}

func TestGroupIsNoProperty(t *testing.T) {
	m := wireMessage(&txn.Message{ShardKey: "k"}, wire.TypeFIFO, "k~1")
	if m.Group != "k~1" || m.Properties["__SHARDINGKEY"] != "" {
		t.Errorf("got the group %q and the properties %v, want the group only in its own field",
			m.Group, m.Properties)
	}
}
