//go:build race || !(full || long)

package model

// schedules is the number of schedules in `make test`, and with the race
// detector, which makes each of them several times slower.
const schedules = 500
