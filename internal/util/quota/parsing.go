package quota

import (
	"bytes"
	"context"
)

// Parsing JSON can take 50 times the size of its text, for the names that were
// seen, or for a tree of Go values. That memory is needed only while the CPU
// works on the text, so texts wait for it and are never refused.
const (
	// valueSize is about the memory for one parsed value, in bytes.
	valueSize = 128
	// fewValues is the number of values up to which a text does not count. The
	// CPU finishes such a text at once, so few of them are parsed at a time.
	fewValues = 2048
	// manyValues divides the texts between two queues, so that an ordinary large
	// payload never waits behind one with a million values.
	manyValues = 32 << 10
)

// The memory belongs to the process, so all callers share the pools.
var ordinaryTexts, hugeTexts = New(Parsing / 2), New(Parsing / 2)

// WaitToParse waits until the process has the memory to parse the JSON texts. A
// text that needs more than its pool has is parsed alone. Until the caller frees
// the share, it must not block or call WaitToParse again.
func WaitToParse(texts ...[]byte) *Share {
	values := 0
	for _, text := range texts {
		values += countValues(text)
	}
	if values <= fewValues {
		return nil
	}

	pool := ordinaryTexts
	if values > manyValues {
		pool = hugeTexts
	}

	share := pool.Share()
	_ = share.Wait(context.Background(), min(values*valueSize, int(pool.size))) // fails only when the context ends

	return share
}

// countValues returns about the number of values in a JSON text. For a text with
// few values, the result is only an upper bound.
func countValues(text []byte) (values int) {
	if len(text) <= fewValues {
		return len(text) / 2
	}

	for _, mark := range []string{",", "[", "{"} {
		values += bytes.Count(text, []byte(mark))
	}
	if values <= fewValues {
		return values
	}

	// The fast count has included the marks within strings.
	values = 0
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case !inString && (c == ',' || c == '[' || c == '{'):
			values++
		}
	}

	return values
}
