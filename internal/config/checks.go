package config

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/txsvc/txsvc/internal/txn"
)

var (
	kindName  = regexp.MustCompile(`^[a-z0-9]+([._-][a-z0-9]+)*$`)
	topicName = regexp.MustCompile(`^[%|a-zA-Z0-9_-]+$`)
	variable  = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	endpoint  = regexp.MustCompile(`^/v1(/[A-Za-z0-9][A-Za-z0-9._~-]*)+$`)
)

const maxName = 100

// checkKindName returns the mistake in the name of a kind, or "".
func checkKindName(name string) string {
	if len(name) > maxName || !kindName.MatchString(name) {
		return "the name of a kind has at most 100 small letters and digits, in parts joined by . _ or -"
	}
	if name == txn.PublishKind {
		return "messages that are published in SQL have this name in place of a kind's"
	}
	return ""
}

// systemTopics are topics that RocketMQ itself uses (TopicValidator of 5.x).
var systemTopics = []string{
	"TBW102", "SCHEDULE_TOPIC_XXXX", "BenchmarkTest", "TRANS_CHECK_MAX_TIME_TOPIC", "SELF_TEST_TOPIC", "OFFSET_MOVED_EVENT",
	"CHECKPOINT_TOPIC",
}

// systemPrefixes are prefixes of topics that brokers create for themselves. %LMQ% is for light message queues.
var systemPrefixes = []string{"%RETRY%", "%DLQ%", "%LMQ%"}

// checkTopic returns the reason why a kind's messages cannot go to the topic, or "". The rules for characters and
// length are those of RocketMQ's TopicValidator.
func checkTopic(name string) string {
	if len(name) > 127 || !topicName.MatchString(name) {
		return "the name of a topic has at most 127 letters, digits and the characters % | _ -"
	}
	if slices.Contains(systemTopics, name) || strings.HasPrefix(strings.ToUpper(name), "RMQ_SYS_") {
		return "this topic is RocketMQ's own"
	}
	for _, prefix := range systemPrefixes {
		if strings.HasPrefix(name, prefix) {
			return "topics that begin with " + prefix + " are RocketMQ's own"
		}
	}
	return ""
}

// checkTag returns the reason why consumers could not subscribe to the tag, or "". Requests have the same rules; see
// package txn.
func checkTag(tag string) string {
	switch {
	case len(tag) > 127:
		return "a tag has at most 127 bytes"
	case strings.Contains(tag, "||"), strings.TrimSpace(tag) != tag, tag == "*":
		return "a tag must not contain ||, begin or end with a space, or be *: consumers could not subscribe to it"
	case strings.ContainsAny(tag, "\x00\x01\x02"):
		return "a tag must not contain the characters U+0000, U+0001 or U+0002"
	}
	return ""
}

// checkMessage returns the reason why the text of a rejection cannot be shown to clients, or "".
func checkMessage(text string) string {
	if len(text) > maxMessage || strings.ContainsFunc(text, unicode.IsControl) {
		return "a message is one line of at most 500 bytes"
	}
	return ""
}

const maxMessage = 500

// checkVariable returns the reason why the name is not valid for an environment variable, or "". It does not repeat the
// name, which may be a secret.
func checkVariable(name string) string {
	if !variable.MatchString(name) {
		return "must be the name of an environment variable, which has letters, digits and _"
	}
	return ""
}

// ownPaths are the paths of the API itself.
var ownPaths = []string{"/v1/transactions", "/v1/messages", "/v1/routes", "/v1/topics", "/v1/kinds", "/v1/decisions"}

// checkPath returns the reason why a kind cannot have this path, or "".
func checkPath(path string) string {
	if len(path) > 255 || !endpoint.MatchString(path) {
		return "a path begins with /v1/ and has parts of letters, digits and . _ ~ - that begin with a letter or a digit"
	}
	for _, own := range ownPaths {
		if path == own || strings.HasPrefix(path, own+"/") {
			return own + " belongs to the API itself"
		}
	}
	return ""
}
