package txn

import (
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	want := time.Date(2030, 1, 31, 1, 0, 0, 0, time.UTC)
	for _, text := range []string{
		"2030-01-31T01:00:00Z", "2030-01-31t01:00:00.000z", "2030-01-31 01:00:00 UTC", "2030-01-31T01:00Z[UTC]",
		"2030-01-31T09:00:00+08:00", "2030-01-31 09:00:00+08", "2030-01-31T09:00+0800", "2030-01-30T21:30:00-03:30",
		"2030-01-31 09:00:00 +0800", "2030-01-31 09:00:00 +0800 CST", "2030-01-31 09:00:00 GMT+08:00",
		"2030-01-31T09:00:00+08:00[Asia/Shanghai]", "2030-01-31T09:00+08:00[Asia/Shanghai]",
	} {
		if got, ok := ParseTime(text); !ok || !got.Equal(want) {
			t.Errorf("%s: got %s (%t), want %s", text, got, ok, want)
		}
	}

	for _, text := range []string{"", "2030-01-31", "2030-01-31T09:00:00", "2030-01-31 09:00:00 CST", "2030-02-30T09:00:00Z"} {
		if got, ok := ParseTime(text); ok {
			t.Errorf("%q: got %s, want a refusal", text, got)
		}
	}
}
