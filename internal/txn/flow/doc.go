// Package flow runs a request from its validation to its answer. It also
// decides prepared transactions, and reads and redelivers stored ones. It
// reaches the database and the brokers through the interfaces of package txn.
// Start with [Service.Submit].
//
// The diagram shows the steps of one attempt, and how the attempt ends when the
// process dies on the way. These steps are not the states of a transaction in
// answers and rows (txn.State):
//
//	stateDiagram-v2
//	    [*] --> routed: selector picks a queue
//	    routed --> half: half message stored (SEND_OK)
//	    half --> committed: local transaction and row COMMIT
//	    half --> rejected: local transaction refused, row says so
//	    half --> failed: local transaction certainly not committed
//	    half --> unknown: outcome of COMMIT not known
//	    half --> fenced: died before the row; a check-back puts a fence on the half message
//	    unknown --> committed: the row is there
//	    unknown --> fenced: the row is not, and now never will be
//	    committed --> outbox: the message has to wait; half message rolled back
//	    outbox --> delivered: stored body sent in a batch
//	    committed --> delivered: END_TRANSACTION answered, or the message found in its queue
//	    rejected --> [*]: half message rolled back
//	    failed --> [*]: half message rolled back
//	    fenced --> [*]: half message rolled back
//	    delivered --> [*]
package flow
