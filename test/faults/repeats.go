package faults

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/consumers"
)

// This file tells the repeats that txsvc causes from those of RocketMQ, which also
// repeats messages whenever a queue changes its consumer.
//
// No group can serve as a control, because txsvc moves all groups of a topic. So each
// group is its own control: only a resent message or a move is the work of txsvc.

const (
	// maxRepeatsPerErased is the ceiling for the repeats that txsvc causes in a group
	// that stays up.
	maxRepeatsPerErased = 5

	// moveReach is how long after its audit record a move can still take a consumer
	// back. txsvc renews the reset of a group in Go for that long.
	moveReach = 30 * time.Second
)

type groupQueue struct{ group, topic, queue string }

// repeatCauses has all that txsvc has done to make consumers get a message again.
type repeatCauses struct {
	isErased func(id string) bool
	moves    map[groupQueue][]time.Time
}

// explains reports whether txsvc may have caused a repeat. before is the time of the
// message's last delivery to the group. In doubt, the repeat counts as txsvc's.
func (c repeatCauses) explains(group string, repeat consumers.Message, before time.Time) bool {
	isBetween := func(move time.Time) bool { return move.Before(repeat.At) && before.Before(move.Add(moveReach)) }
	moves := c.moves[groupQueue{group, repeat.Topic, repeat.Queue}]

	return c.isErased(repeat.ID) || slices.ContainsFunc(moves, isBetween)
}

// movedQueue matches the topic and the queue in the audit record of a move.
var movedQueue = regexp.MustCompile(`(\S+) (\S+:\d+) from \d+ to \d+`)

// addMove adds the queues of an audit record.
func (c repeatCauses) addMove(group, reason string, at time.Time) error {
	matches := movedQueue.FindAllStringSubmatch(reason, -1)
	if len(matches) == 0 {
		return fmt.Errorf("the audit record of a move names no queue: %s", reason)
	}

	for _, match := range matches {
		key := groupQueue{group, match[1], match[2]}
		c.moves[key] = append(c.moves[key], at)
	}
	return nil
}

func (w *world) readRepeatCauses(ctx context.Context) (repeatCauses, error) {
	causes := repeatCauses{isErased: w.cuts.has, moves: make(map[groupQueue][]time.Time)}

	var group, reason string
	var at time.Time
	rows, _ := w.db.Query(ctx, `SELECT target, reason, at FROM txsvc.audit WHERE principal = 'repair'`)
	// ForEachRow also returns the error of Query.
	_, err := pgx.ForEachRow(rows, []any{&group, &reason, &at}, func() error {
		return causes.addMove(group, reason, at)
	})

	return causes, err
}

// count returns the repeats in the replicas' topics that txsvc may have caused.
func (c repeatCauses) count(group string, deliveries []consumers.Message) (caused int) {
	lastAt := make(map[string]time.Time)
	for _, m := range deliveries {
		if m.Origin != "" {
			continue
		}

		if before, isRepeat := lastAt[m.ID]; isRepeat && c.explains(group, m, before) {
			caused++
		}
		lastAt[m.ID] = m.At
	}

	return caused
}

// judgeRepeats adds a finding for each group and deployment with too many repeats.
func (r *Result) judgeRepeats() {
	for _, d := range r.Deployments {
		if d.Replayed > 0 {
			r.addFinding("a deployment a minute after a repair replayed %d messages", d.Replayed)
		}
	}

	if !r.hasRepeatsCeiling() {
		return
	}
	for _, c := range r.Consumers {
		staysUp := c.Group != groupDown && c.Group != groupDeployed
		if staysUp && c.Caused > maxRepeatsPerErased*r.Erased {
			r.addFinding("txsvc caused %d repeats in group %s for %d erased messages, want at most %d for each",
				c.Caused, c.Group, r.Erased, maxRepeatsPerErased)
		}
	}
}

// hasRepeatsCeiling reports whether the run has all faults that erase messages,
// or no others. Other faults can make a group return late, and one late move would
// outweigh a small number of erased messages.
func (r *Result) hasRepeatsCeiling() bool {
	cuts := 0
	for _, row := range r.Rows {
		if f, _ := faultNamed(row.Fault); f.cuts {
			cuts++
		}
	}

	return r.Erased > 0 && (cuts == len(cutFaults) || cuts == len(r.Rows))
}
