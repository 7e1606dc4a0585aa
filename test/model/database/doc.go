// Package database is a fake of PostgreSQL in memory, with those properties
// that the service's rows depend on. Transactions wait for each other on a
// primary key. Each ordered key has a lock. There are fences, leases by the server's
// own clock, and claims that see a snapshot. A crash can lose delivered marks
// and watermarks, the answer to a COMMIT can get lost, and statements can be
// executed after their client has given up. Other programs publish messages,
// which wait in a table of their own.
//
// Database is shared by all processes of the service. Store has the connections
// of one process, and its delivered marks in memory. The code that keeps track
// of a process's own rows is the service's real one (package watermarks), and
// only the tables below it are fakes.
//
// Each test of this package runs twice with the same expected values: on the
// service's store with PostgreSQL, and on this fake. TestEachMethodIsCompared
// demands a call of each method. So if you change what a statement does, change
// the test and the fake with it.
//
// The tests do not compare crashes and lost answers, which are assumptions of
// the model. The fake also leaves these out: history, floors, scheduled and
// further messages, held keys, limits in bytes, dropped bodies, a row's blocker,
// and an operator's reconciliation.
package database
