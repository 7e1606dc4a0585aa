// Package repo tests the repository itself: that the linter has a rule for each package, and that documents name only files,
// tests and targets that exist. It has no code of its own besides tests.
package repo
