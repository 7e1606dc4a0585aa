// Package rows reads and writes the rows of transactions. It writes the row of
// an attempt, the fence that makes a rollback final, and the delivered marks,
// and it finds the earlier rows of an ordered key.
//
// A row exists if and only if the business change of its transaction does. The
// exception is an abandoned row: it is a fence, and means that no attempt with
// its id was decided. docs/internals/storage.md has all states of a row.
package rows
