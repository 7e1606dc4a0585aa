// Package broker is an in-memory fake of RocketMQ. It reproduces behaviour that was observed on real brokers: each
// END_TRANSACTION is executed, even a repeated one; a check-back refers to a copy of the half message at new offsets; the index
// is behind the commit log; requests may be executed late; and replies may get lost.
//
// Cluster is shared by all processes of the service. Client is the connection of one process.
package broker
