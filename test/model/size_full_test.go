//go:build !race && (full || long)

package model

// schedules is the number of schedules in `make test-all`. `make model`
// explores many more.
const schedules = 4000
