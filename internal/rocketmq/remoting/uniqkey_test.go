package remoting

import (
	"encoding/binary"
	"encoding/hex"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestUniqKeysAreUnique(t *testing.T) {
	const workers, each = 8, 20_000
	ids := make([][]string, workers)
	var group sync.WaitGroup
	for w := range workers {
		group.Go(func() {
			for range each {
				ids[w] = append(ids[w], UniqKey())
			}
		})
	}
	group.Wait()

	seen := make(map[string]bool, workers*each)
	for _, list := range ids {
		for _, id := range list {
			if len(id) != 32 || strings.ToUpper(id) != id || seen[id] {
				t.Fatalf("got %q, seen before: %t", id, seen[id])
			}
			seen[id] = true
		}
	}
}

func TestUniqKeyAcrossMonths(t *testing.T) {
	g := &uniqKeyGenerator{}
	for _, at := range []time.Time{
		time.Date(2026, 1, 31, 23, 59, 59, 999e6, time.Local),
		time.Date(2026, 2, 1, 0, 0, 0, 0, time.Local),
		time.Date(2026, 12, 31, 12, 0, 0, 0, time.Local),
		time.Date(2027, 1, 1, 0, 0, 0, 5e6, time.Local),
		time.Date(2026, 2, 1, 0, 0, 0, 0, time.Local), // the clock was set back
	} {
		raw, err := hex.DecodeString(g.format(at.UnixMilli(), 7))
		if err != nil {
			t.Fatal(err)
		}

		month := time.Date(at.Year(), at.Month(), 1, 0, 0, 0, 0, time.Local)
		got := month.Add(time.Duration(binary.BigEndian.Uint32(raw[10:])) * time.Millisecond)
		if !got.Equal(at) || binary.BigEndian.Uint16(raw[14:])%(1<<counterBits) != 7 {
			t.Errorf("got %v, counter %d; want %v", got, binary.BigEndian.Uint16(raw[14:]), at)
		}
	}
}

func TestUniqKeysOfOtherMonthsDiffer(t *testing.T) {
	g := &uniqKeyGenerator{}
	ids := make(map[string]bool)
	for months := range 60 {
		at := time.Date(2026, time.Month(1+months), 1, 0, 0, 5, 0, time.Local)
		ids[g.format(at.UnixMilli(), 0)] = true
	}

	if len(ids) != 60 {
		t.Errorf("got %d ids for the same moment of 60 months, want 60", len(ids))
	}
}
