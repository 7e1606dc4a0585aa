package verify

import (
	"encoding/binary"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"time"
)

// Indexes into content.texts, in the order of textNames.
const (
	fieldKind = iota
	fieldShardKey
	fieldTopic
	fieldTag
	fieldSelector
	fieldLane
	fieldReason
	fieldMessage // this text and the next two belong to a rejection
	fieldSQLState
	fieldConstraint
	numTextFields
)

var textNames = [numTextFields]string{
	"kind", "shard_key", "topic", "tag", "route.selector", "route.lane", "route.reason",
	"the rejection's message", "sqlstate", "constraint",
}

// content has those parts of an answer about a decided transaction that must be
// the same in every answer and in the row. The queue and the message id are
// compared separately, and the delivery may change. Memory holds only the hash,
// and the journal's file the beginning of each value.
type content struct {
	texts            [numTextFields]string
	created, decided int64  // in microseconds; 0: the answer does not say
	result           string // canonical JSON
}

func (s *content) setResult(text jsontext.Value) {
	// Spaces and the order of names do not matter.
	text = slices.Clone(text)
	if text.Canonicalize() != nil || text.Kind() == 'n' {
		text = nil
	}
	s.result = string(text)
}

// hash returns a hash of the content, which is never 0.
func (s *content) hash() uint64 {
	times := binary.BigEndian.AppendUint64(nil, uint64(s.created))
	times = binary.BigEndian.AppendUint64(times, uint64(s.decided))

	t := &s.texts
	list := []string{
		t[fieldKind], t[fieldShardKey], t[fieldTopic], t[fieldTag], t[fieldSelector],
		t[fieldReason], s.result, string(times),
	}
	if t[fieldLane] != "" { // older journals have no lane
		list = append(list, t[fieldLane])
	}

	return hashOf(list...)
}

// Limits for the journal's file: bytes of a value, and number of different texts.
const (
	maxStoredText   = 200
	maxStoredResult = 64
	maxTexts        = 50_000
)

// differences returns the fields in which two contents differ, with both values.
func (s *content) differences(other *content, here, there string) (list []string) {
	add := func(name, a, b string) {
		if a != b {
			list = append(list, fmt.Sprintf("%s: %.100q in %s, %.100q in %s", name, a, here, b, there))
		}
	}

	for i, name := range textNames {
		add(name, truncate(s.texts[i], maxStoredText), truncate(other.texts[i], maxStoredText))
	}
	add("result", truncate(s.result, maxStoredResult), truncate(other.result, maxStoredResult))
	add("created_at", formatMicros(s.created), formatMicros(other.created))
	add("decided_at", formatMicros(s.decided), formatMicros(other.decided))

	return list
}

func truncate(text string, limit int) string { return text[:min(len(text), limit)] }

func formatMicros(micros int64) string {
	if micros == 0 {
		return ""
	}
	return time.UnixMicro(micros).UTC().Format(time.RFC3339Nano)
}
