//go:build !race

package model

// schedules is the number of schedules that the tests explore. make model explores many more.
const schedules = 4000
