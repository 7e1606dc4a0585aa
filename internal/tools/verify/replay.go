package verify

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
)

// event is an event in a journal's file.
type event struct {
	kind    byte
	at      time.Time
	number  uint32
	answer  Answer
	clocks  uint32 // for an answer: how far journal.clock has advanced since its request
	queue   uint16
	name    string
	content *storedContent
	count   uint64
}

// storedContent is a content as the journal's file stores it: with indexes in
// place of texts.
type storedContent struct {
	texts            [numTextFields]uint64
	created, decided int64
	result           string
}

// resolve converts c back by looking up its indexes in texts, the strings of all
// eventText events so far.
func (c *storedContent) resolve(texts []string) *content {
	s := &content{created: c.created, decided: c.decided, result: c.result}
	for i, text := range c.texts {
		if text < uint64(len(texts)) {
			s.texts[i] = texts[text]
		}
	}
	return s
}

// readJournal reads a file from its beginning, and calls handle for each event.
// It returns false if the file ends within an event.
func readJournal(path string, begin func(*header) error, handle func(*event)) (whole bool, err error) {
	file, err := os.Open(path) //nolint:gosec // the operator names it
	if err != nil {
		return false, fmt.Errorf("opening the journal: %w", err)
	}
	defer file.Close()

	r := bufio.NewReaderSize(file, 256<<10)
	h, err := readHeader(r)
	if err != nil {
		return false, fmt.Errorf("%s: %w", path, err)
	}
	if err := begin(h); err != nil {
		return false, err
	}

	e := new(event)
	at := h.Started
	buf := make([]byte, maxEventSize)
	for {
		size, err := r.ReadByte()
		if errors.Is(err, io.EOF) {
			return true, nil
		}
		if err == nil {
			_, err = io.ReadFull(r, buf[:size])
		}
		if err != nil {
			return false, nil //nolint:nilerr // cut short: the result says so
		}

		if !e.decode(buf[:size], &at) {
			return false, fmt.Errorf("%s: an event is malformed", path)
		}
		handle(e)
	}
}

// decoder decodes the values of an event, one after another.
type decoder struct {
	b   []byte
	bad bool
}

func (f *decoder) number() uint64 {
	v, n := binary.Uvarint(f.b)
	if n <= 0 {
		f.bad = true
		return 0
	}

	f.b = f.b[n:]
	return v
}

func (f *decoder) signed() int64 {
	v, n := binary.Varint(f.b)
	if n <= 0 {
		f.bad = true
		return 0
	}

	f.b = f.b[n:]
	return v
}

func (f *decoder) take(n int) []byte {
	if n > len(f.b) {
		f.bad = true
		return make([]byte, n)
	}

	taken := f.b[:n]
	f.b = f.b[n:]
	return taken
}

func (e *event) decode(b []byte, at *time.Time) bool {
	f := decoder{b: b}
	*e = event{kind: f.take(1)[0]}

	*at = at.Add(time.Duration(f.number()) * time.Microsecond)
	e.at = *at

	switch e.kind {
	case eventSent:
		e.number = uint32(f.number())
		b := f.take(2)
		e.answer.Purpose = Purpose(b[0])
		e.answer.Target = b[1]
	case eventAnswer:
		e.decodeAnswer(&f)
	case eventQueue, eventTarget, eventText:
		e.name = string(f.b)
		f.b = nil
	case eventGaveUp:
		e.number = uint32(f.number())
	case eventEnd, eventSuspect:
		e.count = f.number()
	default:
		return false
	}

	inRange := int(e.answer.Purpose) < len(purposes) && int(e.answer.Class) < numClasses && e.number <= maxCount
	return !f.bad && inRange
}

func (e *event) decodeAnswer(f *decoder) {
	e.number = uint32(f.number())
	e.clocks = uint32(f.number())

	b := f.take(6)
	e.answer = Answer{
		Class:     Class(b[0]),
		Purpose:   Purpose(b[1]),
		Status:    binary.BigEndian.Uint16(b[2:]),
		Replayed:  b[4]&1 != 0,
		Delivered: b[4]&2 != 0,
		Target:    b[5],
	}
	e.answer.Latency = time.Duration(f.number()) * time.Microsecond

	e.queue = uint16(f.number())
	if e.queue != 0 {
		copy(e.answer.MessageID[:], f.take(16))
	}
	e.answer.ContentHash = binary.BigEndian.Uint64(f.take(8))

	if len(f.b) == 0 {
		return
	}

	e.content = new(storedContent)
	for i := range e.content.texts {
		e.content.texts[i] = f.number()
	}
	e.content.created = f.signed()
	e.content.decided = e.content.created + f.signed()
	e.content.result = string(f.b)
	f.b = nil
}

// apply changes the journal's memory in the same way as writing the event did.
func (j *journal) apply(e *event) {
	switch e.kind {
	case eventSent:
		j.applySent(e.number, e.answer.Purpose)
	case eventAnswer:
		j.applyAnswer(e.number, &e.answer, e.queue, j.clock+1-e.clocks)
	case eventQueue:
		j.queueIndex(e.name)
	case eventTarget:
		j.numTargets++
	case eventEnd:
		j.ended = true
		j.elapsed = time.Duration(e.count) * time.Microsecond
	case eventSuspect:
		j.suspectedCopies += e.count
	}
}

var errNoJournal = errors.New("this file is not a journal of txsvc verify")

// readHeader reads the header of a journal.
func readHeader(r *bufio.Reader) (*header, error) {
	magic := make([]byte, len(journalMagic))
	if _, err := io.ReadFull(r, magic); err != nil || string(magic) != journalMagic {
		return nil, errNoJournal
	}

	size, err := binary.ReadUvarint(r)
	if err != nil || size > 64<<20 {
		return nil, errNoJournal
	}

	text := make([]byte, size)
	if _, err := io.ReadFull(r, text); err != nil {
		return nil, errNoJournal
	}

	h := new(header)
	if err := json.Unmarshal(text, h); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoJournal, err)
	}

	return h, nil
}
