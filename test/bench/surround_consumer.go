package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// numberedMessage is a delivery to the consumer of a trial.
type numberedMessage struct {
	consumers.Message
	n int // 0: the message has lost its number
}

func (m numberedMessage) isNear() bool {
	return strings.HasPrefix(m.Queue, devstack.BrokerName(nearBroker)+":")
}

func (t *trial) readDeliveries() {
	for _, m := range t.survey.consumers.MessagesFrom(t.group(), len(t.deliveries)) {
		n, _ := strconv.Atoi(m.Origin) // no note has the number 0, so damage is counted
		t.deliveries = append(t.deliveries, numberedMessage{m, n})
	}
}

// awaitMessages waits until the consumer has this number of different messages that
// match, or has got none for dispatchTimeout. It returns how many the consumer has.
func (t *trial) awaitMessages(ctx context.Context, want int, matches func(numberedMessage) bool) int {
	got := make(map[int]bool)
	read := 0

	for deadline := time.Now().Add(dispatchTimeout); ; {
		t.readDeliveries()
		for _, m := range t.deliveries[read:] {
			if matches(m) && !got[m.n] {
				got[m.n] = true
				deadline = time.Now().Add(dispatchTimeout)
			}
		}
		read = len(t.deliveries)

		if len(got) >= want || time.Now().After(deadline) || !pause.For(ctx, 10*time.Millisecond) {
			return len(got)
		}
	}
}

// medianWait returns the median time from these requests to the consumer. It leaves out
// the far broker, because a median between two distances would be arbitrary.
func (t *trial) medianWait(sentAt map[int]time.Time) time.Duration {
	waits := make(map[int]float64) // by request; of its last message
	for _, m := range t.deliveries {
		request := m.n % furtherOffset
		if at, ok := sentAt[request]; ok && m.isNear() {
			waits[request] = float64(m.At.Sub(at))
		}
	}
	if len(waits) == 0 {
		return 0
	}

	return time.Duration(medianOf(slices.Collect(maps.Values(waits))))
}

func (t *trial) readNotes(ctx context.Context, turn *surroundTurn) (map[int]noteRow, error) {
	return readNotes(ctx, t.pool, `n % $1 BETWEEN $2 AND $3`, furtherOffset, turn.first, turn.last)
}

// findDefects compares answers, notes and deliveries. It runs after the last turn, so
// that it also finds messages that came late.
func (t *trial) findDefects(ctx context.Context, turns []*surroundTurn) error {
	var waiting int
	if err := t.pool.QueryRow(ctx, countWaiting).Scan(&waiting); err != nil {
		return fmt.Errorf("counting the waiting messages: %w", err)
	}
	t.readDeliveries()

	isOrdered := make(map[string]bool)
	for _, w := range t.ways {
		isOrdered[t.topic(w)] = w.ordered
	}

	turns[0].first = 0 // so a turn has the messages without a number
	for _, turn := range turns {
		notes, err := t.readNotes(ctx, turn)
		if err != nil {
			return err
		}

		e := turn.evidence(notes, t.deliveries, isOrdered)
		e.waiting = waiting
		turn.defects = e.defects()
	}

	return nil
}

// evidence takes the turn's notes, all deliveries, and the topics that are ordered. A
// message in another topic than its note names counts as a message without a note.
func (t *surroundTurn) evidence(notes map[int]noteRow, deliveries []numberedMessage, isOrdered map[string]bool) evidence {
	ordered := make(map[int]bool)
	queues := make(map[string][]int)

	for _, m := range deliveries {
		if !t.has(m.n) {
			continue
		}
		if !strings.HasPrefix(notes[m.n].key, m.Topic+"/") {
			m.n = 0
		}

		ordered[m.n] = isOrdered[m.Topic]
		queue := m.Topic + " " + m.Queue
		queues[queue] = append(queues[queue], m.n)
	}

	return evidence{ordered: ordered, accepted: t.accepted, rows: notes, queues: slices.Collect(maps.Values(queues))}
}
