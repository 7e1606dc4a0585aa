//go:build linux && long

package main

import (
	"strings"
	"testing"
	"time"
)

// TestShortOverloadAndSoak runs -overload and -soak briefly. It ignores their
// limits, which are for quiet machines.
func TestShortOverloadAndSoak(t *testing.T) {
	o := options{
		Only: "sql", Duration: time.Second, Warm: 100 * time.Millisecond, Connections: 8, Root: "../..",
		Overload: 4, OverloadConnections: 128, Soak: 6 * time.Second,
	}
	for name, measure := range map[string]func() error{
		"overload": func() error { return measureOverload(t.Context(), o) },
		"soak":     func() error { return measureSoak(t.Context(), o) },
	} {
		if err := measure(); err != nil {
			t.Logf("%s: %v", name, err)
			for _, wrong := range []string{"answers with status", "starting", "building", "was seen"} {
				if strings.Contains(err.Error(), wrong) {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
	}
}
