package postgres

import (
	"hash/maphash"
	"sync/atomic"
)

// hotSearches is the number of searches from which an ordered key needs a new floor. Each
// search passes about one dead row for each earlier search.
const hotSearches = 16

// Searches counts the searches in each key since the keys have got their floors.
// Keys can share a counter, which only makes new floors come sooner. It is safe for
// concurrent use, and a nil pointer counts nothing.
type Searches struct {
	counts [4096]atomic.Int32
	isHot  atomic.Bool
}

var searchesSeed = maphash.MakeSeed()

func (s *Searches) count(outer, inner string) {
	if s == nil {
		return
	}

	hash := maphash.Comparable(searchesSeed, [2]string{outer, inner})
	if s.counts[hash%uint64(len(s.counts))].Add(1) == hotSearches {
		s.isHot.Store(true)
	}
}

// IsHot reports whether the searches in some key pass many dead rows.
func (s *Searches) IsHot() bool { return s != nil && s.isHot.Load() }
