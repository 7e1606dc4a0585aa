// Package proxy connects the service to a cluster that it can reach only through
// a RocketMQ 5 proxy. Unlike rocketmq.Client, its [Client] stores no half message
// before the transaction commits, and cannot find out whether a message is
// visible. Package wire has the protocol, and package transport the connection.
package proxy
