// Package model tests the flow of requests (internal/txn) and the deliveries (internal/delivery) in many different interleavings.
// Both are the service's real code. The database and the brokers are fakes in memory, and testing/synctest provides the time.
//
// A schedule is one simulated run. Its seed determines the number of processes, the requests of clients, the network delays, and
// the faults. The function explore runs a schedule and reports every broken promise. Mutants are versions of the service with a
// deliberate bug, which the model has to find. The conformance tests check the fakes against the real PostgreSQL and RocketMQ.
package model
