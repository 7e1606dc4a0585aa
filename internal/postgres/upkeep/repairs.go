package upkeep

import (
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// repair is a statement that corrects times which lie too far in the future.
type repair struct {
	what string
	sql  string
	args stmt.Args
}

var (
	repairLeases         = statements.Get("repairLeases")
	repairSenders        = statements.Get("repairSenders")
	repairProducers      = statements.Get("repairProducers")
	repairBrokers        = statements.Get("repairBrokers")
	repairQuestions      = statements.Get("repairQuestions")
	repairAcceptedQueues = statements.Get("repairAcceptedQueues")
)

// repairs returns one repair for each sort of stored time.
func repairs(db *postgres.DB, limit int) []repair {
	timing := db.Timing()
	lease := timing.Lease()
	longest := max(lease, timing.MaxBackoff, timing.EvidenceWait) + jumpTolerance

	return []repair{
		{"leases and pauses of messages", repairLeases, stmt.Args{"lease": lease, "longest": longest, "limit": limit}},
		{
			"leases of published messages", repairSenders,
			stmt.Args{"lease": lease, "tolerance": jumpTolerance, "scans": db.Floors().ScansFromFront()},
		},
		{"signs of life of processes", repairProducers, stmt.Args{"tolerance": jumpTolerance}},
		{"comparisons with brokers", repairBrokers, stmt.Args{"skew": txn.ClockSkew, "tolerance": jumpTolerance}},
		{"questions to participants", repairQuestions, stmt.Args{"tolerance": jumpTolerance}},
		{
			"changes of accepted queues", repairAcceptedQueues,
			stmt.Args{"pause": timing.AcceptPause, "tolerance": jumpTolerance},
		},
	}
}
