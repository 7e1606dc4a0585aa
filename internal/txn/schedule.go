package txn

import (
	"cmp"
	"regexp"
	"strings"
	"time"
)

// MaxDelay is the longest time for which a message can be scheduled: ten years
// with their leap days.
const MaxDelay = (10*365 + 3) * 24 * time.Hour

// Schedule says when a further message becomes visible.
type Schedule struct {
	At    *time.Time    // nil: Delay applies
	Delay time.Duration // counted on the database's clock
}

// Args returns the time or the delay for txsvc.schedule, and neither if s is nil.
// The time is rounded up to PostgreSQL's microseconds, so no message is early.
func (s *Schedule) Args() (at *time.Time, delay *time.Duration) {
	switch {
	case s == nil:
		return nil, nil
	case s.At == nil:
		return nil, &s.Delay
	default:
		return new(s.At.Add(time.Microsecond - 1).Truncate(time.Microsecond)), nil
	}
}

// check returns the mistakes in the schedule.
func (s *Schedule) check() []FieldError {
	switch {
	case s.At != nil && s.Delay != 0:
		return []FieldError{{"/delay", "must not be set together with a time"}}
	case s.At != nil && time.Until(*s.At) > MaxDelay:
		return []FieldError{{"/deliver_at", "must be at most ten years from now"}}
	case s.Delay > MaxDelay:
		return []FieldError{{"/delay", "must be at most ten years"}}
	default:
		return nil
	}
}

// zonedTime matches RFC 3339, and the times that Java, Go, Ruby and PostgreSQL print.
// The name of a zone can follow the offset, and adds nothing to it.
var zonedTime = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[T ](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? ?` +
	`(?:Z|UTC|GMT|(?:UTC|GMT)?([+-]\d\d)(?::?(\d\d))?(?: [A-Z]{3,5}| [+-]\d+)?)(?:\[[^\]]+\])*$`)

// ParseTime reads a time with its offset from UTC. It refuses other times, because
// the client's zone is not known.
func ParseTime(text string) (time.Time, bool) {
	parts := zonedTime.FindStringSubmatch(strings.ToUpper(text))
	if parts == nil {
		return time.Time{}, false
	}

	clock := parts[2] + cmp.Or(parts[3], ":00")
	offset := cmp.Or(parts[4], "+00") + ":" + cmp.Or(parts[5], "00")
	at, err := time.Parse(time.RFC3339, parts[1]+"T"+clock+offset)

	return at, err == nil
}
