package config

import (
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// fixTags makes fixed_tag the default for the kinds of each topic with tags,
// because the consumers of such a topic act on them. It refuses further messages
// through which a request could still choose a tag.
func (r *fileReader) fixTags(file *File) {
	tagged := file.taggedTopics()

	for _, e := range r.kindReader.read {
		kind := file.Kinds[e.name]
		if e.fixedTag == nil {
			kind.FixedTag = tagged[kind.Topic]
			file.Kinds[e.name] = kind
		}

		for i, rule := range kind.Messages {
			switch {
			case !isTagFromRequest(rule):
			case e.fixedTag == nil && tagged[rule.Topic]:
				r.addKeyProblem(e.entry, "requests choose the tag of messages[%d], and the topic %s has fixed tags; "+
					"give it a text or a pointer into /result, or set fixed_tag: false", i, rule.Topic)
			case e.fixedTag != nil && kind.FixedTag:
				r.addProblem(*e.fixedTag,
					"requests choose the tag of messages[%d]; give it a text, or a pointer into /result", i)
			}
		}
	}
}

// taggedTopics returns the topics to which a kind sends a tag that requests do
// not choose: its own, or that of a further message.
func (file *File) taggedTopics() map[string]bool {
	tagged := make(map[string]bool)
	for _, kind := range file.Kinds {
		if kind.Tag != "" {
			tagged[kind.Topic] = true
		}

		for _, rule := range kind.Messages {
			if rule.Tag != "" && !isTagFromRequest(rule) {
				tagged[rule.Topic] = true
			}
		}
	}

	return tagged
}

func isTagFromRequest(rule txn.MessageRule) bool {
	source := rule.Source(rule.Tag)
	return strings.HasPrefix(source, "/payload") || source == "/shard_key"
}
