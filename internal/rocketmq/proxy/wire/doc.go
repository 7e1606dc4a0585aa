// Package wire speaks the gRPC protocol of RocketMQ 5's proxy. It queries a
// topic's queues, sends messages and receives check-backs, through package
// transport. Callers have to know:
//
//  1. A proxy picks the queue of a message by the message's group. [GroupFor]
//     finds a group for the queue that the caller has chosen.
//  2. Without an answer nobody can find out whether a message was stored,
//     because a proxy looks no message up.
//  3. A proxy answers the commit of a half message before the broker has
//     executed it. Only a check-back on the [Telemetry] stream shows that a
//     commit was lost.
//
// record.go encodes and decodes the protocol by hand. Types from protoc would
// register the same names as RocketMQ's SDK, and a program with both would
// panic at its start.
package wire
