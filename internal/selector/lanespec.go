package selector

import (
	"encoding/json/jsontext"
	"errors"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// LaneDefault is the name of the lane for messages that match no other lane.
const LaneDefault = "default"

// Lanes are the options of TypeLanes.
type Lanes struct {
	// Where the name of the lane comes from: "selector_arg", "shard_key",
	// "header:NAME" or "payload:/json/pointer".
	By     string
	Lanes  []Lane // in the order of the file, which is also the order of the shares
	Within Spec   // picks the queue inside the lane; its OnChange is not used
}

// Lane is a named set of queues, with the rules for its messages.
type Lane struct {
	Name   string
	Queues []QueueRef
	// Match has exact values, and prefixes that end with *. nil: the lane's own
	// name; empty: none.
	Match []string
	// Share is the percentage of shard keys that go to this lane, with at most
	// four decimals. It applies only to messages that match no lane by value or
	// prefix.
	Share float64
}

// QueueRef names a queue by its id, on one broker or on every broker that has it.
type QueueRef struct {
	Broker string // empty: every broker
	ID     int
}

// ParseQueueRef reads the form "broker-a:0".
func ParseQueueRef(text string) (QueueRef, error) {
	i := strings.LastIndexByte(text, ':')
	id, err := strconv.Atoi(text[i+1:])
	if i < 1 || err != nil || id < 0 {
		return QueueRef{}, errors.New("must be a queue's id, or broker and id like broker-a:0")
	}
	return QueueRef{text[:i], id}, nil
}

// String returns the form that is used in a configuration.
func (q QueueRef) String() string {
	if q.Broker == "" {
		return strconv.Itoa(q.ID)
	}
	return q.Broker + ":" + strconv.Itoa(q.ID)
}

func (q QueueRef) matches(queue txn.Queue) bool {
	return q.ID == queue.ID && (q.Broker == "" || q.Broker == queue.Broker)
}

// overlaps reports whether both can refer to the same queue.
func (q QueueRef) overlaps(other QueueRef) bool {
	return q.ID == other.ID && (q.Broker == "" || other.Broker == "" || q.Broker == other.Broker)
}

// rules returns the lane's exact values and prefixes.
func (l *Lane) rules() []string {
	if l.Match == nil {
		return []string{l.Name}
	}
	return l.Match
}

const (
	shareUnit  = 0.0001    // the smallest share, in per cent
	shareUnits = 1_000_000 // number of shareUnit in 100 %
)

func (l *Lane) units() int { return int(math.Round(l.Share / shareUnit)) }

var laneNamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// laneChecker collects the mistakes in lanes.
type laneChecker struct {
	mistakes []*OptionError
	matches  map[string]string // the lane's name, by exact value or prefix
	names    map[string]bool
	units    int
}

func (c *laneChecker) add(pointer, format string, args ...any) {
	c.mistakes = append(c.mistakes, OptionErrorf(pointer, format, args...))
}

// check returns all mistakes, except those of the selector inside the lanes.
func (l *Lanes) check() []*OptionError {
	c := &laneChecker{matches: make(map[string]string), names: make(map[string]bool)}

	if l.By == "" {
		c.add("", "by is required")
	} else if _, err := parseSource(l.By); err != nil {
		c.add("/by", "%w", err)
	}

	switch {
	case l.Lanes == nil:
		c.add("", "lanes is required")
	case len(l.Lanes) == 0:
		c.add("/lanes", "at least one lane is needed")
	}

	for i := range l.Lanes {
		lane := &l.Lanes[i]
		pointer := memberPointer("/lanes", lane.Name)
		c.checkName(pointer, lane)
		c.checkQueues(pointer, lane)
		c.checkMatch(pointer, lane)
		c.checkShare(pointer, lane)
	}

	c.checkInnerLanes(l)
	return c.mistakes
}

// memberPointer returns the JSON Pointer to a member of an object.
func memberPointer(pointer, member string) string {
	return string(jsontext.Pointer(pointer).AppendToken(member))
}

func (c *laneChecker) checkName(pointer string, lane *Lane) {
	if !laneNamePattern.MatchString(lane.Name) {
		c.add(pointer, "the name of a lane has at most 64 letters, digits and . _ - and begins with a letter or a digit")
	}

	if c.names[lane.Name] {
		c.add(pointer, "there is a lane with this name already")
	}
	c.names[lane.Name] = true
}

func (c *laneChecker) checkQueues(pointer string, lane *Lane) {
	if lane.Queues == nil {
		c.add(pointer, "queues is required")
		return
	}

	pointer += "/queues"
	if len(lane.Queues) == 0 {
		c.add(pointer, "at least one queue is needed")
	}

	for i, queue := range lane.Queues {
		if queue.ID < 0 {
			c.add(pointer+"/"+strconv.Itoa(i), "the id of a queue must not be negative")
		}
		if first := slices.IndexFunc(lane.Queues[:i], queue.overlaps); first >= 0 {
			c.add(pointer+"/"+strconv.Itoa(i), "%s is there already, by %s", queue, lane.Queues[first])
		}
	}
}

// checkMatch checks the exact values and prefixes of a lane. Without Match, the
// lane's name is its only value.
func (c *laneChecker) checkMatch(pointer string, lane *Lane) {
	if lane.Name == LaneDefault && lane.Match != nil {
		c.add(pointer+"/match", "the default lane gets all messages that match no other lane, so it must have no match")
		return
	}

	for i, rule := range lane.rules() {
		place := pointer
		if lane.Match != nil {
			place = pointer + "/match/" + strconv.Itoa(i)
		}

		if star := strings.IndexByte(rule, '*'); star >= 0 && star != len(rule)-1 {
			c.add(place, "a * may only stand at the end, where it makes a prefix")
		}
		if rule == "" {
			c.add(place, "must not be empty")
		}

		switch owner, taken := c.matches[rule]; {
		case taken && owner == lane.Name:
			c.add(place, "%s is there already", rule)
		case taken:
			c.add(place, "%s belongs to the lane %s already", rule, owner)
		}
		c.matches[rule] = lane.Name
	}
}

func (c *laneChecker) checkShare(pointer string, lane *Lane) {
	pointer += "/share"
	switch {
	case math.IsNaN(lane.Share) || lane.Share < 0 || lane.Share > 100:
		c.add(pointer, "must be from 0 to 100, in per cent")
		return
	case math.Abs(lane.Share/shareUnit-float64(lane.units())) > 1e-3:
		c.add(pointer, "must have at most four decimals")
	case lane.Name == LaneDefault && lane.Share != 0:
		c.add(pointer, "the default lane gets all remaining keys, so it must have no share")
	}

	before := c.units
	c.units += lane.units()
	if c.units > shareUnits && before <= shareUnits {
		c.add(pointer, "the shares up to here are %s %%, more than 100", formatPercent(float64(c.units)*shareUnit))
	}
}

// checkInnerLanes checks that each inner lane has a common queue with each
// outer lane, because otherwise some messages would have no queue.
func (c *laneChecker) checkInnerLanes(l *Lanes) {
	if l.Within.Type != TypeLanes || l.Within.Lanes == nil {
		return
	}

	for _, outer := range l.Lanes {
		for _, inner := range l.Within.Lanes.Lanes {
			common := slices.ContainsFunc(inner.Queues, func(q QueueRef) bool {
				return slices.ContainsFunc(outer.Queues, q.overlaps)
			})
			if !common {
				c.add(memberPointer("/within/lanes", inner.Name),
					"has no queue of the enclosing lane %s", outer.Name)
			}
		}
	}
}

// formatPercent returns a share as text, without zeros at its end.
func formatPercent(share float64) string {
	return strings.TrimSuffix(strings.TrimRight(strconv.FormatFloat(share, 'f', 4, 64), "0"), ".")
}

// Warnings returns the places in a spec that are allowed, but probably a mistake.
func (s Spec) Warnings() []*OptionError {
	if s.Type != TypeLanes || s.Lanes == nil {
		return nil
	}

	c := &laneChecker{}
	lanes := s.Lanes.Lanes
	for i := range lanes {
		lane := &lanes[i]
		if len(lane.rules()) == 0 && lane.Share == 0 && lane.Name != LaneDefault {
			c.add(memberPointer("/lanes", lane.Name), "nothing goes to this lane: it has neither match nor share")
		}

		for j, queue := range lane.Queues {
			for _, other := range lanes[:i] {
				if slices.ContainsFunc(other.Queues, queue.overlaps) {
					c.add(memberPointer("/lanes", lane.Name)+"/queues/"+strconv.Itoa(j),
						"the lane %s has this queue, too", other.Name)
				}
			}
		}
	}

	return append(c.mistakes, prefixPointers("/within", s.Lanes.Within.Warnings())...)
}
