package doctor

import (
	"fmt"
	"time"
)

// minSizedRows is the number of rows from which their average size says something.
const minSizedRows = 1000

// Size has the disk space of the service's tables.
type Size struct {
	Bytes     int64 // with indexes
	Rows      int64 // of txsvc.transactions
	PerSecond float64
	Retention time.Duration // 0: forever
}

// Judge returns a finding that says where the size will level off.
func (s Size) Judge() Finding {
	found := "the tables take " + formatBytes(float64(s.Bytes))
	if s.Rows < minSizedRows || s.PerSecond == 0 {
		return Finding{Severity: OK, About: "disk", Found: found}
	}

	growth := float64(s.Bytes) / float64(s.Rows) * s.PerSecond
	found += fmt.Sprintf("; at the recent %.0f messages an hour, they ", s.PerSecond*time.Hour.Seconds())
	if s.Retention == 0 {
		found += "grow by " + formatBytes(growth*(24*time.Hour).Seconds()) + " a day, because TXSVC_RETENTION is 0"
	} else {
		found += fmt.Sprintf("settle at about %s, with a TXSVC_RETENTION of %s",
			formatBytes(growth*s.Retention.Seconds()), s.Retention)
	}

	return Finding{Severity: OK, About: "disk", Found: found}
}

func formatBytes(n float64) string {
	switch {
	case n >= 1e12:
		return fmt.Sprintf("%.1f TB", n/1e12)
	case n >= 1e9:
		return fmt.Sprintf("%.1f GB", n/1e9)
	default:
		return fmt.Sprintf("%.1f MB", n/1e6)
	}
}
