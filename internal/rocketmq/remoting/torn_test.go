package remoting

import (
	"strings"
	"testing"
)

func TestIsTorn(t *testing.T) {
	for name, tc := range map[string]struct {
		properties string
		want       bool
	}{
		"whole":                       {"UNIQ_KEY\x01A\x02TAGS\x01paid\x02", false},
		"whole, without a separator":  {"UNIQ_KEY\x01A\x02TAGS\x01paid", false},
		"whole, with zeros in values": {"UNIQ_KEY\x01A\x02raw\x01\x00\x00\x02", false},
		"none":                        {"", false},
		"torn between properties":     {"UNIQ_KEY\x01A\x02\x00\x00\x00\x00", true},
		"torn within a value":         {"UNIQ_KEY\x01A\x02TAGS\x01pa\x00\x00\x00", true},
		"torn at the last byte":       {"UNIQ_KEY\x01A\x02TAGS\x01paid\x00", true},
		"without a sector":            {"UNIQ_KEY\x01A\x02TA" + strings.Repeat("\x00", 512) + "x\x02", true},
	} {
		if got := isTorn([]byte(tc.properties)); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
