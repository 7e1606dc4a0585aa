package rocketmq

import (
	"errors"
	"fmt"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/txn"
)

// TestProxiedError: an error counts as "unsent" only if the message was
// certainly not stored.
func TestProxiedError(t *testing.T) {
	answered := func(code proxy.Code, message string) error { return &proxy.StatusError{Code: code, Message: message} }

	for name, tc := range map[string]struct {
		err  error
		want answerMeaning
	}{
		"no connection": {
			fmt.Errorf("%w: refused", proxy.ErrNotSent), answerMeaning{txn.Unsent, txn.ReasonUnreachable},
		},
		"connection lost": {errors.New("reset"), answerMeaning{txn.MaybeSent, txn.ReasonSilent}},
		"flow control":    {answered(proxy.CodeTooManyRequests, "flow limit"), busy},
		"broker away": {
			answered(50001, "connect to 10.0.0.1:10911 failed. RemotingConnectException. org.apache"),
			notStored,
		},
		"broker did not answer": {answered(proxy.CodeProxyTimeout, ""), maybeStored},
		"broker out of disk":    {answered(50001, "create mapped file failed, server is busy or broken."), notStored},
		"disk full": {
			answered(50001, "CODE: 14  DESC: service not available now. It may be caused by one of the following reasons"),
			notStored,
		},
		"few replicas":          {answered(50001, "the in-sync replicas not enough"), maybeStored},
		"an answer of tomorrow": {answered(59999, ""), maybeStored},
		"another type of topic": {answered(proxy.CodeTypeConflict, ""), refusedBySettings},
		"a tag like a|b":        {answered(proxy.CodeIllegalTag, "tag cannot contain '|'"), invalid},
		"no topic":              {answered(proxy.CodeTopicNotFound, ""), queueGone},
	} {
		got := proxiedError(&txn.Message{Topic: "t"}, tc.err)
		if got.Outcome != tc.want.outcome || got.Reason != tc.want.reason {
			t.Errorf("%s: got %v, %v, want %v", name, got.Outcome, got.Reason, tc.want)
		}
	}
}
