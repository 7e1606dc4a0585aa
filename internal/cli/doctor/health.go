package doctor

import (
	"fmt"
	"strings"
	"time"
)

// A snapshot is old beyond either limit.
const (
	maxSnapshotAge          = 10 * time.Minute
	maxSnapshotTransactions = 1_000_000
)

// maxNotifyQueue is the share of the queue at which txsvc.may_notify turns false.
const maxNotifyQueue = 0.5

// Health has the conditions of a database that slow the service down.
type Health struct {
	HiddenCatalogs []string
	InvalidIndexes []string
	Snapshots      []Snapshot
	NotifyQueue    float64 // the used share of the server's queue of notifications
}

// Snapshot is something that keeps vacuum from removing dead rows.
type Snapshot struct {
	Holder       string
	Transactions int64 // that have begun since
	Age          time.Duration
}

// Judge returns a warning for each condition.
func (h Health) Judge() (findings []Finding) {
	warn := func(found, why, do string) {
		findings = append(findings, Finding{Severity: Warning, About: "database", Found: found, Why: why, Do: do})
	}

	if names := strings.Join(h.HiddenCatalogs, ", "); names != "" {
		warn("the role may not read "+names,
			"the service and this command leave out the checks that need them; see docs/database.md#catalogs",
			"as a superuser: grant select on "+names+" to ROLE")
	}

	for _, index := range h.InvalidIndexes {
		repair := "reindex index concurrently "
		if strings.Contains(index, "_ccnew") || strings.Contains(index, "_ccold") { // left by a failed REINDEX
			repair = "drop index concurrently "
		}
		warn("the index "+index+" is invalid",
			"PostgreSQL does not use it, so statements may read the whole table",
			"unless it is still being built, as the owner: "+repair+index)
	}

	for _, s := range h.Snapshots {
		if s.Age > maxSnapshotAge || s.Transactions > maxSnapshotTransactions {
			warn(fmt.Sprintf("%s holds a snapshot that is %d transactions and at least %s old",
				s.Holder, s.Transactions, s.Age.Truncate(time.Minute)),
				"vacuum cannot remove newer dead rows, so tables grow and messages cost more",
				"let it finish, or end it; see docs/database.md#old-snapshots")
		}
	}

	if h.NotifyQueue >= maxNotifyQueue {
		warn(fmt.Sprintf("the server's queue of notifications is %.0f %% full", 100*h.NotifyQueue),
			"the service polls for published messages, and SQL that notifies fails when the queue is full",
			"end the transaction of the listening session that the log of PostgreSQL names")
	}

	return findings
}
