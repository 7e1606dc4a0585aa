package txn

import "time"

// This file has what a proxy's receipts say about a broker's losses.

// HighOffset is the highest offset that receipts have named in a log of a broker.
type HighOffset struct {
	// Log names a queue, a broker's queue of half messages, or all queues of a NORMAL
	// topic.
	Log string
	// Rank is 0, except in a NORMAL topic. There, Rank+1 queues have reached the offset.
	Rank   int
	Offset int64
	Since  time.Time // of the first receipt that it stands for, by this process's clock
}

// Setback is a receipt with an offset that the broker had given out before. It
// proves that the broker has lost the end of its log.
type Setback struct {
	Log    string
	Rank   int // the last one of the log
	Offset int64
	// Brokers may have lost messages. They include the broker of AnyQueue.
	Brokers []string
}

// Receipts has the news from a broker's receipts.
type Receipts struct {
	Incarnation string // behind a proxy, each setback begins a new one
	Highs       []HighOffset
	Setback     *Setback // nil: none
}

// IsEmpty reports whether there is no news.
func (r *Receipts) IsEmpty() bool { return len(r.Highs) == 0 && r.Setback == nil }
