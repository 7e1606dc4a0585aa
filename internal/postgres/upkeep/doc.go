// Package upkeep has the background jobs that keep the service's tables in order:
//
//   - Sweeper deletes old transactions.
//   - Clock repairs stored times after the database's clock was set.
//   - Sequences repairs numbers after another server has taken over.
package upkeep
