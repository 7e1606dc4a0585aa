// Package postgres is the service's connection to its database. It makes writes
// that the service can rely on, because the disk and the standbys have
// confirmed them, and it wakes other replicas. It uses no table, except to
// check that the service's tables exist.
//
// Each package below it has one job:
//
//   - sessions: the connections
//   - stmt: named parameters and shared text for statements
//   - rows: reads, writes and fences transactions, and marks them delivered
//   - watermarks: tracks the messages of running processes
//   - leases: decides who may deliver which row
//   - prepared: transactions that wait for a participant
//   - published: messages that were published in SQL
//   - floors: finds the positions where searches for waiting messages begin
//   - history, audit: what happened to transactions, and what operators did
//   - accepted: the queues that operators have accepted
//   - apikeys: API keys and tenants
//   - upkeep: deletes old transactions, and repairs times and numbers after a
//     change of the server
//   - shell: statements that people type
//
// A short statement stands beside the method that runs it, and a long one in a
// .sql file of its package. The functions of statements.go run them. The tests
// of accepted, apikeys, audit, history and shell are in this folder, so that
// they share one test program.
//
// Package localtx runs local transactions.
//
// # Joins
//
// In PostgreSQL 18.0 and 18.1, an UPDATE or DELETE with a join can skip rows
// that another transaction has changed since the statement began, although they
// still match. A join is safe only if nobody else changes the rows, or if a
// later statement finds them. All other statements select their rows with
// id = ANY (…), and take further values from a jsonb object by id.
package postgres
