// Package model tests the flow of requests (internal/txn/flow) and the deliveries
// (internal/delivery) in many different interleavings. Both are the service's
// real code. The database and the brokers are fakes in memory, and
// testing/synctest provides the time.
//
// A schedule is one simulated run. Its seed determines the number of processes,
// the requests of clients, the network delays, and the faults. The function
// explore runs a schedule and reports every broken promise. Mutants are
// versions of the service with a deliberate bug, which the model has to find.
//
// Both fakes are compared with the real servers. The conformance tests of this
// package run the same calls on the fake broker and on RocketMQ. The tests of
// package database run them on the fake store and on the service's store with
// PostgreSQL.
//
// In half of the schedules with a power cut, the processes run the repair
// (internal/delivery/repair), and consumer groups have to get every committed
// message. The other half shows that check-backs are safe without a repair.
// There, a confirmed message may stay lost if the broker has no half message
// left to ask about. In both halves, a lost message that is delivered again may
// appear after later messages of its key.
//
// The model shows nothing about SQL, the wire, settings of real servers, large
// backlogs, or ids that a publisher chooses.
//
// A failure prints its seed, and the command that repeats it with a trace. If
// that command passes, the failure still counts, because Go picks at random
// among the ready cases of a select.
package model
