// Package faults is the fault suite. It runs replicas of the real service on a
// real PostgreSQL and two real brokers, sends messages in each [Way], and
// injects one fault after the other, up to three at once. After each round,
// package verify compares what has committed with what consumers see, and a
// [Sweep] does so once more at the end. This package has the faults, the plan
// that derives them from a seed, and the table that shows which ways each fault
// has met.
//
// # World
//
// The world is all servers and replicas of a run. Each replica reaches each
// server (brokers, name server, PostgreSQL) through its own proxy in this
// process, called a link, so that the network between one replica and one
// server can fail. The links to the second broker have a latency. Apart from that
// and the delay that a fault asks for, a proxy never delivers acknowledged bytes
// late: if it cannot write them within a second, it closes the connection and
// drops them. docs/internals/protocol.md explains why every RocketMQ client has to
// rely on that. A test in test/e2e has a proxy that does deliver late.
//
// # Plan
//
// The options determine the plan, a list of rounds. A round injects its faults
// under load and ends with a check. Each fault chooses its parameters (target,
// length, point) at random, and reserves the servers, replicas and links that
// it needs. Three goroutines take faults from the round's list, so faults
// overlap if they reserve different parts. The same seed gives the same faults,
// order and parameters. Exact times differ in each run.
package faults
