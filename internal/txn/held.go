package txn

import "time"

// HeldHalf is a half message that a broker still holds, because as far as the
// broker knows, nobody has ended it.
type HeldHalf struct {
	Message  Message   // as it was sent, without its body
	StoredAt time.Time // time of the first copy, by the producer's clock
	Checks   int       // number of check-backs
	GivenUp  bool      // the broker has stopped asking; a commit still works while the message is in its log
}

// HeldHalves are the held half messages of one producer group.
type HeldHalves struct {
	Items   []HeldHalf // oldest first, but the given-up ones last
	Brokers []HalfScan
}

// HalfScan says whether the half messages of one broker could be read.
type HalfScan struct {
	Broker   string
	Complete bool   // all of them were read
	Detail   string // why Complete is false; empty: there were too many to read in one call
}
