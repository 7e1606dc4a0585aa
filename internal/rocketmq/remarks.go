package rocketmq

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

// codeNames has RocketMQ's names (ResponseCode) for the codes with which
// brokers refuse messages and their ends.
var codeNames = map[int]string{
	remoting.CodeSystemError:        "SYSTEM_ERROR",
	remoting.CodeSystemBusy:         "SYSTEM_BUSY",
	remoting.CodeNotSupported:       "REQUEST_CODE_NOT_SUPPORTED",
	remoting.CodeFlushDiskTimeout:   "FLUSH_DISK_TIMEOUT",
	remoting.CodeSlaveNotAvailable:  "SLAVE_NOT_AVAILABLE",
	remoting.CodeFlushSlaveTimeout:  "FLUSH_SLAVE_TIMEOUT",
	remoting.CodeMessageIllegal:     "MESSAGE_ILLEGAL",
	remoting.CodeServiceUnavailable: "SERVICE_NOT_AVAILABLE",
	remoting.CodeNoPermission:       "NO_PERMISSION",
	remoting.CodeTopicNotExist:      "TOPIC_NOT_EXIST",
	remoting.CodeInvalidParameter:   "INVALID_PARAMETER",
	remoting.CodeFlowControl:        "FLOW_CONTROL",
	remoting.CodeNotLeader:          "NOT_LEADER",
	remoting.CodeIllegalOperation:   "ILLEGAL_OPERATION",
	remoting.CodeGoAway:             "GO_AWAY",
}

var statusMeanings = map[remoting.SendStatus]string{
	remoting.FlushDiskTimeout:  "it was not flushed to disk in time",
	remoting.SlaveNotAvailable: "there is no slave that could take it",
	remoting.FlushSlaveTimeout: "no slave confirmed it in time",
}

// describeAnswer returns the part of a broker's answer that is safe to show to API
// clients; see txn.SendError.
func describeAnswer(answer *remoting.BrokerError) string {
	name := codeNames[answer.Code]
	if name == "" {
		name = "code " + strconv.Itoa(answer.Code)
	}

	if remark := SanitizeRemark(answer.Remark); remark != "" {
		name += " (" + remark + ")"
	}

	return name
}

const maxRemarkBytes = 200

var (
	// The text after the name of a Java exception may quote the request, so it
	// is removed.
	exceptionPattern = regexp.MustCompile(`([\w$.]*(?:Exception|Error)\b).*`)

	// Access control 2.0 puts the access key here.
	userPattern = regexp.MustCompile(`\bUser:\S+`)

	// An IPv6 address, a broker's name or address, or an IPv4 address.
	addressPattern = regexp.MustCompile(`\[[[:xdigit:].]*:[[:xdigit:].:]*\](?::\d+)?|` +
		`(broker)\[[^\[\]]*\]|` +
		`/?\d{1,3}(?:\.\d{1,3}){3}(?::\d+)?`)

	laterLinesPattern = regexp.MustCompile(`(?s)[\r\n].*`)
)

// SanitizeRemark returns the part of a broker's error text that is safe to show
// to API clients: the first line without addresses and access keys, and only
// the name of an exception.
func SanitizeRemark(text string) string {
	text = laterLinesPattern.ReplaceAllString(text, "")
	text = exceptionPattern.ReplaceAllString(text, "$1")
	text = userPattern.ReplaceAllString(text, "the user")
	text = addressPattern.ReplaceAllString(text, "$1")

	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, text)

	if len(text) > maxRemarkBytes {
		text = strings.ToValidUTF8(text[:maxRemarkBytes], "") + "…"
	}

	return strings.TrimSpace(text)
}
