package faults

import (
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"time"
)

// lanes is the largest number of faults at once.
const lanes = 3

// plannedEvent is an event of a plan. delay is the pause before it.
type plannedEvent struct {
	event
	delay time.Duration
}

// plan returns rounds in which each of the faults occurs count times. A round
// takes about the given time. The parameters of a fault depend only on the seed
// and its name; the order also depends on the other faults.
func plan(seed uint64, names []string, count int, round time.Duration) [][]plannedEvent {
	var all []plannedEvent
	for _, name := range names {
		f, _ := faultNamed(name)
		r := rand.New(rand.NewPCG(seed, hash(name)))
		for range count {
			e := f.draw(r)
			e.fault = name
			all = append(all, plannedEvent{event: e, delay: between(r, 0, 2*time.Second)})
		}
	}

	r := rand.New(rand.NewPCG(seed, hash("order")))
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })

	return splitRounds(all, lanes*round)
}

func hash(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text))
	return h.Sum64()
}

// splitRounds splits the events into rounds. A round is full when its events and
// their pauses add up to length.
func splitRounds(all []plannedEvent, length time.Duration) [][]plannedEvent {
	var rounds [][]plannedEvent
	var round []plannedEvent
	sum := time.Duration(0)
	for _, e := range all {
		round = append(round, e)
		sum += e.delay + e.length
		if sum >= length {
			rounds = append(rounds, round)
			round = nil
			sum = 0
		}
	}

	if len(round) > 0 {
		rounds = append(rounds, round)
	}
	return rounds
}

// schedule hands out the events of a round in order. It postpones an event
// while another one has reserved any of its parts.
type schedule struct {
	left []plannedEvent
	held map[string]bool
}

func newSchedule(round []plannedEvent) *schedule {
	return &schedule{left: slices.Clone(round), held: make(map[string]bool)}
}

// take returns the next event, or false if none can begin at the moment.
func (s *schedule) take() (plannedEvent, bool) {
	for i, e := range s.left {
		if s.mustWait(e) {
			continue
		}

		for _, part := range e.reserves {
			s.held[part] = true
		}
		s.left = slices.Delete(s.left, i, i+1)
		return e, true
	}
	return plannedEvent{}, false
}

func (s *schedule) mustWait(e plannedEvent) bool {
	return slices.ContainsFunc(e.reserves, func(part string) bool { return s.held[part] })
}

func (s *schedule) release(e plannedEvent) {
	for _, part := range e.reserves {
		delete(s.held, part)
	}
}
