package verify

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
)

// journalMagic is the first line of a journal file. A JSON header and the
// events follow, each prefixed with its length, which is one byte for an event.
// Numbers are unsigned varints. Times are microseconds since the previous
// event. After a crash, the file may end within an event; the reader then uses
// the complete ones.
const journalMagic = "txsvc verify journal 1\n"

// header is the beginning of a journal. It has everything that a later check needs.
type header struct {
	Run          string       `json:"run"`
	Seed         uint64       `json:"seed"`
	Started      time.Time    `json:"started"`
	Kinds        []Kind       `json:"kinds"`
	LeftOut      []string     `json:"left_out"` // kinds for which no payload is known
	Keys         int          `json:"keys"`
	Distribution string       `json:"distribution"`
	Shares       Shares       `json:"shares"`
	Anchors      uint32       `json:"anchors"`
	Count        int          `json:"count"`
	Rate         float64      `json:"rate"`
	Concurrency  int          `json:"concurrency"`
	Starts       []queueStart `json:"starts"` // the ends of the queues before the first request
}

// queueStart is the end offset of one queue before the first request. The check
// reads the queue from there.
type queueStart struct {
	Topic  string `json:"topic"`
	Broker string `json:"broker"`
	Queue  int    `json:"queue"`
	Offset int64  `json:"offset"`
}

// Types of events, each with the fields that it stores. "number" alone is the
// number of a transaction.
const (
	eventSent = iota + 1 // number, purpose, target
	// Number, clocks since the request, class, purpose, status, bits, target,
	// latency, queue, message id, hash of the content, content.
	eventAnswer
	eventQueue   // name; it gets the next index
	eventTarget  // URL; it gets the next index
	eventGaveUp  // number
	eventEnd     // the load ended
	eventSuspect // duplicates that the service has suspected since the previous eventSuspect
	eventText    // a string that answers refer to by index; indexes count from 1, and 0 is the empty string
)

const maxEventSize = 255

// journal records events as facts in memory, and in the file. It is safe for
// concurrent use.
type journal struct {
	mu              sync.Mutex
	file            *os.File // nil: only in memory
	w               *bufio.Writer
	err             error // the first error of writing
	clock           uint32
	last            time.Time
	facts           facts
	queueNames      []string // index 0 means none
	index           map[string]uint16
	texts           map[string]uint64 // indexes of answers' texts; only for the file
	numTargets      int
	tally           tally
	buf             []byte
	suspectedCopies uint64
	ended           bool
	elapsed         time.Duration // from the start to the end of the load
}

// tally counts all requests and answers.
type tally struct {
	Requests [len(purposes)]uint64
	Answers  [len(purposes)][numClasses]uint64
	Replayed uint64
}

var purposes = [...]Purpose{Post, Other, Get}

func newJournal() *journal {
	return &journal{
		queueNames: []string{""},
		index:      map[string]uint16{"": 0},
		texts:      map[string]uint64{"": 0},
		last:       time.Now(),
	}
}

// createJournal creates the file and writes its header.
func createJournal(path string, h *header) (*journal, error) {
	text, err := json.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("encoding the journal's header: %w", err)
	}

	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600) //nolint:gosec // the operator names it
	if err != nil {
		return nil, fmt.Errorf("creating the journal: %w", err)
	}

	j := newJournal()
	j.file = file
	j.w = bufio.NewWriterSize(file, 256<<10)
	j.last = h.Started

	_, _ = j.w.WriteString(journalMagic) // Flush returns its error
	_, _ = j.w.Write(binary.AppendUvarint(nil, uint64(len(text))))
	_, _ = j.w.Write(text)
	return j, j.w.Flush()
}

// recordRequest records a request before it is sent. It returns j.clock, the count of
// requests and answers so far, which orders them.
func (j *journal) recordRequest(n uint32, purpose Purpose, target int) uint32 {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.applySent(n, purpose)
	j.write(eventSent, func(b []byte) []byte {
		return append(binary.AppendUvarint(b, uint64(n)), byte(purpose), byte(target))
	})

	return j.clock
}

func (j *journal) applySent(n uint32, purpose Purpose) {
	j.clock++
	j.facts.at(n).addRequest(purpose, j.clock)
	j.tally.Requests[purpose]++
}

// recordAnswer records an answer. The argument sent is the value that recordRequest
// returned for the request.
func (j *journal) recordAnswer(n uint32, a *Answer, sent uint32) {
	j.mu.Lock()
	defer j.mu.Unlock()

	queue := j.queueIndex(a.Queue)
	j.applyAnswer(n, a, queue, sent)

	encoded := j.encode(a.Content)
	j.write(eventAnswer, func(b []byte) []byte {
		b = binary.AppendUvarint(b, uint64(n))
		b = binary.AppendUvarint(b, uint64(j.clock-sent))
		b = append(b, byte(a.Class), byte(a.Purpose))
		b = binary.BigEndian.AppendUint16(b, a.Status)
		b = append(b, bitsOf(a.Replayed, a.Delivered), a.Target)
		b = binary.AppendUvarint(b, uint64(a.Latency.Microseconds()))
		b = binary.AppendUvarint(b, uint64(queue))
		if queue != 0 {
			b = append(b, a.MessageID[:]...)
		}
		b = binary.BigEndian.AppendUint64(b, a.ContentHash)
		return append(b, encoded...)
	})
}

// encode returns s as the last part of an eventAnswer. It first writes an
// eventText for each text that is new.
func (j *journal) encode(s *content) (b []byte) {
	if s == nil || j.w == nil {
		return nil
	}

	for _, text := range s.texts {
		b = binary.AppendUvarint(b, j.textIndex(truncate(text, maxStoredText)))
	}
	b = binary.AppendVarint(b, s.created)
	b = binary.AppendVarint(b, s.decided-s.created)

	return append(b, truncate(s.result, maxStoredResult)...)
}

func (j *journal) textIndex(text string) uint64 {
	i, ok := j.texts[text]
	if ok || len(j.texts) == maxTexts {
		return i
	}

	i = uint64(len(j.texts))
	j.texts[text] = i
	j.write(eventText, func(b []byte) []byte { return append(b, text...) })

	return i
}

func bitsOf(list ...bool) (b byte) {
	for i, set := range list {
		if set {
			b |= 1 << i
		}
	}
	return b
}

func (j *journal) applyAnswer(n uint32, a *Answer, queue uint16, sent uint32) {
	j.clock++
	j.facts.at(n).addAnswer(a, queue, j.clock, sent)

	j.tally.Answers[a.Purpose][a.Class]++
	if a.Replayed && a.Purpose == Post {
		j.tally.Replayed++
	}
}

// queueIndex returns the index of a queue's name. A new name gets the next index.
func (j *journal) queueIndex(name string) uint16 {
	if i, ok := j.index[name]; ok {
		return i
	}

	i := uint16(len(j.queueNames))
	j.queueNames = append(j.queueNames, name)
	j.index[name] = i
	if len(name) <= maxEventSize-16 {
		j.write(eventQueue, func(b []byte) []byte { return append(b, name...) })
	}

	return i
}

// recordTarget records a base URL. It does nothing unless index is the next
// unused one.
func (j *journal) recordTarget(index int, url string) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if index != j.numTargets {
		return
	}

	j.numTargets++
	j.write(eventTarget, func(b []byte) []byte { return append(b, url[:min(len(url), maxEventSize-16)]...) })
}

func (j *journal) recordGaveUp(n uint32) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.write(eventGaveUp, func(b []byte) []byte { return binary.AppendUvarint(b, uint64(n)) })
}

// hasFlags reports whether the transaction has all of these flags.
func (j *journal) hasFlags(n uint32, all flags) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.facts.at(n).flags.has(all)
}

// setFlags sets flags of the transaction. They are not written to the file.
func (j *journal) setFlags(n uint32, what flags) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.facts.at(n).flags |= what
}

func (j *journal) recordEnd(elapsed time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.ended = true
	j.elapsed = elapsed
	j.write(eventEnd, func(b []byte) []byte { return binary.AppendUvarint(b, uint64(elapsed.Microseconds())) })
}

func (j *journal) recordSuspected(more uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.suspectedCopies += more
	j.write(eventSuspect, func(b []byte) []byte { return binary.AppendUvarint(b, more) })
}

// write appends an event, beginning with its length and time.
func (j *journal) write(kind byte, fields func(b []byte) []byte) {
	if j.w == nil || j.err != nil {
		return
	}

	now := time.Now()
	j.buf = append(j.buf[:0], 0, kind)
	j.buf = binary.AppendUvarint(j.buf, uint64(max(now.Sub(j.last).Microseconds(), 0)))
	j.buf = fields(j.buf)
	j.buf[0] = byte(len(j.buf) - 1)

	j.last = j.last.Add(max(now.Sub(j.last), 0).Truncate(time.Microsecond))
	_, j.err = j.w.Write(j.buf)
}

// flush writes buffered events to the file. It returns the first error of all writes.
func (j *journal) flush() error {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.w == nil {
		return nil
	}

	if j.err == nil {
		j.err = j.w.Flush()
	}
	if j.err != nil {
		return fmt.Errorf("writing the journal: %w", j.err)
	}
	return nil
}

func (j *journal) close() error {
	err := j.flush()
	if j.file == nil {
		return err
	}
	return errors.Join(err, j.file.Close())
}
