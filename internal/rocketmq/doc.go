// Package rocketmq connects the service to RocketMQ: routes, half messages and
// their ends, normal messages, the index, and check-backs. It uses the types of
// package txn, and package remoting for the protocol. Only errors.go turns
// errors of brokers and connections into a txn.SendError.
//
// Half messages are sent by package remoting, or by another HalfSender, such as
// the one in package library. Everything else (END_TRANSACTION with its reply,
// check-backs, the index query) always goes through remoting, because no public
// client offers it.
//
// Package proxy is the adapter for clusters behind a proxy. It uses the same
// properties and errors.
package rocketmq
