//go:build race

package model

// schedules is the number of schedules that the tests explore. The race detector makes each of them several times slower.
const schedules = 500
