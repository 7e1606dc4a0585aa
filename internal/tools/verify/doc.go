// Package verify checks from outside whether a running stack keeps the promises
// of docs/guarantees.md. It sends requests over HTTP and writes each answer
// into a journal. Then it reads the database's rows and the topics' messages,
// and compares the three.
//
// A checker must not repeat mistakes of the service. So verify has its own SQL,
// its own decoder of answers, and its own list of what each answer claims (see
// claims.go). It shares with the service only the client for RocketMQ's
// protocol, and small packages that do not know transactions.
//
// A run has three steps. Meanwhile, a program may do other things, for example
// cause faults:
//
//	run, err := verify.Start(ctx, stack, load, options) // looks at the stack, records where the topics end
//	err = run.Load(ctx)                                 // until count, duration or ctx ends
//	report, err := run.Check(ctx)                       // waits until nothing is pending, reads, compares
//
// The seed and the number of a transaction determine its request, so verify can
// compute it again to compare. It stores only observations: some 60 bytes for
// each transaction in memory, and each answer in the journal, which is a file.
// Open reads the journal of an earlier run, to check that run again.
package verify
