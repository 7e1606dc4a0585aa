package rocketmq

import (
	"errors"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// TestAnswers: each answer with which brokers refuse a message, in their own
// words, gets the right meaning.
func TestAnswers(t *testing.T) {
	for name, tc := range map[string]struct {
		code    int
		remark  string
		outcome txn.SendOutcome
		reason  txn.SendReason
		field   string
		words   string // a substring of the error's text for users; empty: it has no such text
	}{
		"compacted topic": {
			13, "Required message key is missing",
			txn.RefusedForGood, txn.ReasonInvalid, "keys", "cleanup.policy=COMPACTION",
		},
		"size": {
			13, "the message is illegal, maybe msg body or properties length not matched. " +
				"msg body length limit 4194304B, msg properties length limit 32KB.",
			txn.RefusedForGood, txn.ReasonTooLarge, "", "larger than it accepts",
		},
		"time": {
			13, "timer message illegal, the delay time should not be bigger than the max delay 259200000ms; " +
				"or if set del msg",
			txn.RefusedForGood, txn.ReasonInvalid, "deliver_at", "timerMaxDelaySec",
		},
		"illegal, no reason": {13, "", txn.RefusedForGood, txn.ReasonInvalid, "", "refused the message as illegal"},
		"no timer": {
			1, "accurate timer message is not enabled, timerWheelEnable is false",
			txn.RefusedForGood, txn.ReasonInvalid, "deliver_at", "timerWheelEnable",
		},
		"busy timer": {
			1, "timer message is under flow control, max num limit is 4",
			txn.Unsent, txn.ReasonBusy, "", "",
		},
		"large batch": {
			1, "java.lang.RuntimeException: message body size exceeded",
			txn.RefusedForGood, txn.ReasonTooLarge, "", "larger than it accepts",
		},
		"replicas": {1, "in-sync replicas not enough", txn.Unsent, txn.ReasonFailed, "", ""},
		"starting": {1, "broker unable to service, until 2026-01-01", txn.Unsent, txn.ReasonFailed, "", ""},
		"file": {
			1, "create mapped file failed, server is busy or broken.",
			txn.Unsent, txn.ReasonFailed, "", "",
		},
		"ACL of 4.9": {
			1, "org.apache.rocketmq.acl.common.AclException: No default permission for notes",
			txn.Unsent, txn.ReasonSettings, "", "does not permit writing to topic notes",
		},
		"failure": {1, "UNKNOWN_ERROR", txn.MaybeSent, txn.ReasonFailed, "", ""},
		"busy before 5.3": {
			1, "[PC_SYNCHRONIZED]broker busy, start flow control for a while",
			txn.Unsent, txn.ReasonBusy, "", "",
		},
		"other busy": {
			1, "[PCBUSY_CLEAN_QUEUE]broker busy, start flow control for a while, period in queue: 203ms",
			txn.Unsent, txn.ReasonBusy, "", "",
		},
		"no queue, 4.9": {
			1, "request queueId[9] is illegal, TopicConfig [topicName=notes]",
			txn.Unsent, txn.ReasonNoQueue, "", "",
		},
		"ACL 2.0": {
			16, "User:shop has no permission to access Topic:notes from 127.0.0.1, Not found matched policies.",
			txn.Unsent, txn.ReasonSettings, "", "does not permit writing to topic notes",
		},
		"signature, ACL 1.0": {
			1, "org.apache.rocketmq.acl.common.AclException: Check signature failed for accessKey=shop, org.apache",
			txn.Unsent, txn.ReasonSettings, "", "refused the signature",
		},
		"signature, ACL 2.0": {
			16, "check signature failed.",
			txn.Unsent, txn.ReasonSettings, "", "refused the signature",
		},
		"user, ACL 2.0": {
			16, "User:shop is not found.",
			txn.Unsent, txn.ReasonSettings, "", "refused the signature",
		},
		"busy": {
			2, "[PC_SYNCHRONIZED]broker busy, start flow control for a while",
			txn.Unsent, txn.ReasonBusy, "", "",
		},
		"flow control": {215, "", txn.Unsent, txn.ReasonBusy, "", ""},
		"disk full": {
			14, "service not available now. It may be caused by one of the following reasons: " +
				"the broker's disk is full",
			txn.Unsent, txn.ReasonFailed, "", "",
		},
		"no half messages": {
			16, "the broker[127.0.0.1] sending transaction message is forbidden",
			txn.Unsent, txn.ReasonSettings, "", "rejectTransactionMessage",
		},
		"not permitted": {
			16, "the topic[notes] sending message is forbidden",
			txn.Unsent, txn.ReasonNoQueue, "", "does not permit writing to topic notes",
		},
		"no topic": {
			17, "topic[notes] not exist, apply first please!",
			txn.Unsent, txn.ReasonNoQueue, "", "topic notes does not exist",
		},
		"no queue": {
			29, "request queueId[9] is illegal, Producer: 127.0.0.1:1",
			txn.Unsent, txn.ReasonNoQueue, "", "",
		},
		"static topic moved": {
			501, "notes-1 does not exit in request process of current broker a",
			txn.Unsent, txn.ReasonNoQueue, "", "",
		},
		"what nobody knows":   {4711, "", txn.MaybeSent, txn.ReasonFailed, "", ""},
		"lost between others": {-1006, "", txn.MaybeSent, txn.ReasonFailed, "", ""},
	} {
		cause := remoting.NewBrokerError("send", "", tc.code, tc.remark)
		got := messageError("notes", cause, classify)

		if got.Outcome != tc.outcome || got.Reason != tc.reason || got.Field != tc.field {
			t.Errorf("%s: got %s for reason %d, field %q; want %s for %d, %q",
				name, got.Outcome, got.Reason, got.Field, tc.outcome, tc.reason, tc.field)
		}
		if (got.Detail == "") != (tc.words == "") || !strings.Contains(got.Detail, tc.words) {
			t.Errorf("%s: got the words %q, want %q in them", name, got.Detail, tc.words)
		}

		if !errors.Is(got, cause) || got.Answer == "" {
			t.Errorf("%s: %v has lost the broker's answer", name, got)
		}
		if strings.Contains(got.Detail+got.Answer, "shop") {
			t.Errorf("%s: %q tells everybody the access key", name, got.Detail+got.Answer)
		}
	}
}

// TestParkedMessageHasSizeAndLimit: the reason has the limit only if the broker
// has named it.
func TestParkedMessageHasSizeAndLimit(t *testing.T) {
	const (
		illegal = "the message is illegal, maybe msg body or properties length not matched. msg body length limit "
		known   = TextTooLarge + "; the body has 70000 bytes, and the limit is 65536 bytes (maxMessageSize)"
		unknown = TextTooLarge + "; the body has 70000 bytes, and the answer does not name the limit (maxMessageSize)"
	)
	m := &txn.Message{Topic: "notes", Body: make([]byte, 70_000)}
	ofBroker := func(remark string) error {
		return messageError(m.Topic, &remoting.BrokerError{Code: remoting.CodeMessageIllegal, Remark: remark}, classify)
	}

	for name, tt := range map[string]struct {
		err  error
		want string
	}{
		"broker":         {ofBroker(illegal + "65536B, msg properties length limit 32KB."), known},
		"early 4.9":      {ofBroker(illegal + "128k, msg properties length limit 32k."), unknown},
		"another reason": {ofBroker(""), "the broker refused the message as illegal"},
	} {
		if got := txn.FailureReason(txn.WithSize(tt.err, m)); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
