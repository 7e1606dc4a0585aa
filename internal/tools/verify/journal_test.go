package verify

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// randomAnswer returns a random answer.
func randomAnswer(rng *rand.Rand) Answer {
	a := Answer{
		Class:       Class(1 + rng.IntN(numClasses-1)),
		Purpose:     Purpose(rng.IntN(3)),
		Status:      uint16(rng.IntN(600)),
		Replayed:    rng.IntN(2) == 0,
		Delivered:   rng.IntN(2) == 0,
		Target:      uint8(rng.IntN(3)),
		Latency:     time.Duration(rng.IntN(1e9)).Truncate(time.Microsecond),
		ContentHash: rng.Uint64(),
	}

	if a.Class == Committed {
		a.Queue = queueName("broker-a", rng.IntN(8))
		a.MessageID = [16]byte{byte(rng.IntN(256)), 1}
		a.Content = &content{created: rng.Int64N(1e16), decided: rng.Int64N(1e16), result: fmt.Sprint(rng.IntN(1e6))}
		a.Content.texts[rng.IntN(numTextFields)] = fmt.Sprint("text ", rng.IntN(100))
	}

	return a
}

// TestJournalIsReadAsItWasWritten: a journal that is read from its file has the
// same facts as the one that wrote it.
func TestJournalIsReadAsItWasWritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	h := sceneHeader()
	h.Started = time.Now()
	written, err := createJournal(path, h)
	if err != nil {
		t.Fatal(err)
	}

	rng := rand.New(rand.NewPCG(1, 2))
	written.recordTarget(0, "http://a")
	clocks := make(map[uint32]uint32)
	var contentWritten, contentRead []*content
	for range 20_000 {
		n := uint32(rng.IntN(3000))
		if clock, open := clocks[n]; open {
			a := randomAnswer(rng)
			written.recordAnswer(n, &a, clock)
			if a.Content != nil {
				contentWritten = append(contentWritten, a.Content)
			}
			delete(clocks, n)
		} else {
			clocks[n] = written.recordRequest(n, Purpose(rng.IntN(3)), 0)
		}
	}

	// The order matters: first an answer "committed", and then a GET that finds
	// nothing.
	a := Answer{Class: Committed, Status: 201, Queue: "broker-a:1", MessageID: [16]byte{1}}
	written.recordAnswer(5000, &a, written.recordRequest(5000, Post, 0))
	a = Answer{Class: NotFound, Status: 404, Purpose: Get}
	written.recordAnswer(5000, &a, written.recordRequest(5000, Get, 0))

	written.recordGaveUp(17)
	written.recordSuspected(3)
	written.recordEnd(90 * time.Second)
	if err := written.close(); err != nil {
		t.Fatal(err)
	}

	read := newJournal()
	texts := []string{""}
	whole, err := readJournal(path, func(got *header) error {
		if diff := cmp.Diff(h.Kinds[0].Payload, got.Kinds[0].Payload); diff != "" || got.Run != h.Run ||
			!got.Started.Equal(h.Started) {
			t.Errorf("header: got %+v, want %+v", got, h)
		}
		return nil
	}, func(e *event) {
		read.apply(e)
		if e.kind == eventText {
			texts = append(texts, e.name)
		} else if e.content != nil {
			contentRead = append(contentRead, e.content.resolve(texts))
		}
	})
	if err != nil || !whole {
		t.Fatalf("got whole %t, %v", whole, err)
	}

	for n := range written.facts.count {
		got := *read.facts.at(n)
		want := *written.facts.at(n)
		if got != want {
			t.Fatalf("transaction %d: got %+v, want %+v", n, got, want)
		}
	}

	sameCounts := read.tally == written.tally && read.clock == written.clock && read.suspectedCopies == 3
	sameEnd := read.ended && read.elapsed == 90*time.Second
	if !sameCounts || !sameEnd {
		t.Errorf("got tally %+v, clock %d, suspect %d, ended %t after %s",
			read.tally, read.clock, read.suspectedCopies, read.ended, read.elapsed)
	}

	if diff := cmp.Diff(contentWritten, contentRead, cmp.AllowUnexported(content{})); diff != "" ||
		len(contentRead) == 0 {
		t.Errorf("what %d answers say (-want +got):\n%s", len(contentRead), diff)
	}
	if diff := cmp.Diff(written.queueNames, read.queueNames); diff != "" {
		t.Errorf("queues (-want +got):\n%s", diff)
	}
}

// TestJournalThatIsCutShort: a journal can be read up to the place where it is
// cut off, wherever that is.
func TestJournalThatIsCutShort(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	j, err := createJournal(path, sceneHeader())
	if err != nil {
		t.Fatal(err)
	}
	begin, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}

	a := Answer{Class: Committed, Status: 201, Queue: "broker-a:1", MessageID: [16]byte{1}}
	for n := range uint32(3) {
		j.recordAnswer(n, &a, j.recordRequest(n, Post, 0))
	}
	if err := j.close(); err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	ends := 0
	for size := int(begin.Size()); size <= len(text); size++ {
		if err := os.WriteFile(path, text[:size], 0o600); err != nil {
			t.Fatal(err)
		}

		read := newJournal()
		whole, err := readJournal(path, func(*header) error { return nil }, read.apply)
		if err != nil {
			t.Fatalf("cut at %d of %d: %v", size, len(text), err)
		}
		if whole {
			ends++
		}
	}

	if ends != 8 { // 3 requests, 3 answers, 1 queue, and the beginning
		t.Errorf("%d places are the end of an event, want 8", ends)
	}
}

func TestNoJournal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	for _, text := range []string{
		"", "something else", journalMagic, journalMagic + "\x05{}", journalMagic + "\x02[]",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := readJournal(path, func(*header) error { return nil }, func(*event) {}); err == nil {
			t.Errorf("%q is read as a journal", text)
		}
	}

	if _, err := createJournal(path, sceneHeader()); err == nil {
		t.Error("a file that is there is overwritten")
	}
}

// TestMemoryPerTransaction: a whole check, including that of the messages'
// order, needs at most 200 bytes per transaction.
func TestMemoryPerTransaction(t *testing.T) {
	const count, limit = 50_000, 200

	before := heapInUse()
	c := newLargeChecker(t, count)
	kept := heapInUse()
	c.judge()
	judged := heapInUse()
	t.Logf("%d bytes per transaction before judging, %d after", (kept-before)/count, (judged-before)/count)

	if per := (max(kept, judged) - before) / count; per > limit {
		t.Errorf("got %d bytes per transaction, want at most %d", per, limit)
	}
	if c.found.total() != 0 {
		t.Errorf("got %v, want nothing", c.found.counts)
	}
	runtime.KeepAlive(c)
}

func heapInUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// newLargeChecker returns a check with this number of correct transactions.
func newLargeChecker(tb testing.TB, count uint32) *checker {
	h := sceneHeader()
	h.Keys = 1000
	h.Kinds[0].Ordered = true
	h.Started = time.Now()
	p, err := newPlan(h)
	if err != nil {
		tb.Fatal(err)
	}

	j, err := createJournal(filepath.Join(tb.TempDir(), "journal"), h)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = j.close() })

	s := &scene{plan: p, journal: j}
	c := newChecker(p, j)

	for n := range count {
		s.rows = []*Row{s.rowOf(n)}
		r := s.rows[0]
		a := Answer{
			Class:       Committed,
			Status:      201,
			Delivered:   true,
			Queue:       r.queue(),
			MessageID:   packMessageID(r.MessageID),
			ContentHash: r.content().hash(),
		}

		j.recordAnswer(n, &a, j.recordRequest(n, Post, 0))
		c.addRow(r)
		c.addMessage(s.messageOf(r, int64(n)))
	}

	return c
}
