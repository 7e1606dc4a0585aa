//go:build full || long

package model

import "testing"

// TestMoreSchedules goes on where TestPromises ends. `make model` explores many more.
func TestMoreSchedules(t *testing.T) { exploreSeeds(t, schedules+1, 3500) }
