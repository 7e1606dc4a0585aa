package verify

import (
	"fmt"
	"strings"
)

// maxHistoryLines is the largest number of lines in the history of one transaction.
const maxHistoryLines = 40

// addHistories reads the journal and adds to each finding the requests and answers
// about its transaction. It also adds the differences between answers, and
// between the answers and the row.
func (e *examination) addHistories() error {
	r := e.run
	historyOf := make(map[uint32][]string)
	for _, f := range e.report.Findings {
		historyOf[f.n] = []string{}
	}
	if len(historyOf) == 0 {
		return nil
	}

	if err := r.journal.flush(); err != nil {
		return err
	}

	names := []string{""}
	targets := []string{}
	texts := []string{""}
	differences := make(map[uint32]*difference)
	_, err := readJournal(r.path, func(*header) error { return nil }, func(v *event) {
		switch v.kind {
		case eventQueue:
			names = append(names, v.name)
		case eventTarget:
			targets = append(targets, v.name)
		case eventText:
			texts = append(texts, v.name)
		case eventSent, eventAnswer, eventGaveUp:
			lines, wanted := historyOf[v.number]
			if !wanted {
				return
			}

			if len(lines) < maxHistoryLines {
				historyOf[v.number] = append(lines, r.formatEvent(v, names, targets))
			}

			if v.content != nil && v.answer.Purpose != Other {
				if differences[v.number] == nil {
					differences[v.number] = new(difference)
				}
				differences[v.number].add(v.answer.ContentHash, v.content.resolve(texts))
			}
		}
	})

	for i := range e.report.Findings {
		f := &e.report.Findings[i]
		f.History = historyOf[f.n]
		if d := differences[f.n]; d != nil {
			f.Detail += d.describe(f.Class, e.checker.differingRows[f.n])
		}
	}

	return err
}

// difference has the first answer about a transaction, and the first one that
// differs from it.
type difference struct {
	contentHash  uint64
	first, other *content
}

func (d *difference) add(hash uint64, s *content) {
	switch {
	case d.first == nil:
		d.contentHash = hash
		d.first = s
	case d.other == nil && hash != d.contentHash:
		d.other = s
	}
}

// describe names the fields in which the first answer differs from the row or
// from a later answer, with both values.
func (d *difference) describe(class string, row *content) string {
	var list []string
	switch {
	case class == FalseDiffers && row != nil:
		list = d.first.differences(row, "an answer", "the row")
	case class == FalseContradiction && d.other != nil:
		list = d.first.differences(d.other, "one answer", "another")
		if len(list) == 0 {
			list = []string{fmt.Sprintf("a value, beyond its first %d bytes", maxStoredResult)}
		}
	}

	if len(list) == 0 {
		return ""
	}
	return "; " + strings.Join(list, "; ")
}

// formatEvent describes an event for people.
func (r *Run) formatEvent(v *event, names, targets []string) string {
	a := &v.answer
	at := fmt.Sprintf("%10.6f s  ", v.at.Sub(r.header.Started).Seconds())
	to := "?"
	if int(a.Target) < len(targets) {
		to = targets[a.Target]
	}

	switch v.kind {
	case eventSent:
		return at + purposeNames[a.Purpose] + " sent to " + to
	case eventGaveUp:
		return at + "the client gave up"
	}

	parts := []string{a.Class.String()}
	if a.Status != 0 {
		parts = []string{fmt.Sprint(a.Status), a.Class.String()}
	}
	if a.Class == Committed {
		queue := "?"
		if int(v.queue) < len(names) {
			queue = names[v.queue]
		}
		parts = append(parts, fmt.Sprintf("delivered=%t replayed=%t queue=%s message_id=%X",
			a.Delivered, a.Replayed, queue, a.MessageID))
	}

	return at + fmt.Sprintf("%s of %s: %s, after %s", purposeNames[a.Purpose], to, strings.Join(parts, " "), a.Latency)
}
