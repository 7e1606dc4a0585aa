//go:build !linux

package devstack

import "time"

// withTimerSlack only calls start, because only Linux can delay timers.
func withTimerSlack(_ time.Duration, start func() error) error { return start() }
