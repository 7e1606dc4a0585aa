// Package txn is the domain of txsvc. A transaction is one database transaction
// and one message that take effect together or not at all. This package has the
// kinds, transactions, half messages, states, limits and errors that the other
// packages share, and in ports.go the interfaces that the adapters implement.
// Of this module it imports only the helpers pause and quota.
//
// One row decides. The local transaction itself writes it, so the row exists if
// and only if the business change does. The row names its half message.
// Answers, check-backs and deliveries all follow from this row.
//
// Package flow runs the requests.
package txn
