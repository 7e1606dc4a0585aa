package verify

// fact has the observations about one transaction: requests, answers, the row
// and the messages. It is small, because there may be millions.
type fact struct {
	// The record's queues are indexes into journal.queueNames. Its Queue and
	// messageID are those of the first answer "committed", and later those of
	// the row.
	record[uint16]
	contentHash uint64 // Answer.ContentHash of the first answer "committed" or "rejected"
	sent        uint32 // journal.clock at the first request; that clock counts requests and answers
	committed   uint32 // journal.clock at the first answer "committed"; 0: none
	flags       flags
	unanswered  uint8 // requests without an answer
	executed    uint8 // answers which say that their own request has committed
	inDoubt     uint8 // requests that may have committed, because their answer is missing or leaves it open
}

// flags are observations about a transaction.
type flags uint32

const (
	answeredCommitted flags = 1 << iota
	answeredDelivered
	answeredRejected
	answeredUnknown
	answeredMismatch
	answeredMalformed
	otherExecuted   // the service did not refuse the different request with the same id
	goneAfterCommit // a GET did not find a transaction that an earlier answer called committed
	differentAnswer
	differentQueue
	differentMessage
	rowSeen
	rowCommitted
	rowRejected
	rowAbandoned
	rowPending
	rowUnknown   // the row was read with GET, which answered "unknown"
	askedUnknown // the last GET still answered "unknown"
	askedGone    // the last GET answered that the transaction never committed
	rowDiffers   // the row differs from an answer
	hasSeq
	changed // the business change exists
	wrongTopic
	wrongContent
	rowMoved      // its broker was retired, and the message was sent to another one
	rowMayBeTwice // the service also says that the retired broker may have shown the message
)

func (f flags) has(all flags) bool { return f&all == all }
func (f flags) any(of flags) bool  { return f&of != 0 }

func incrementSaturating(n *uint8) {
	if *n < 255 {
		*n++
	}
}

// facts has all transactions by number. It grows by whole blocks, so that
// nothing has to be copied.
type facts struct {
	blocks []*[factsPerBlock]fact // nil: the block has no transaction yet
	count  uint32                 // the highest number plus one
}

const factsPerBlock = 1 << 12

// at returns the fact of transaction n, and creates it if necessary.
func (f *facts) at(n uint32) *fact {
	block := int(n / factsPerBlock)
	for block >= len(f.blocks) {
		f.blocks = append(f.blocks, nil)
	}
	if f.blocks[block] == nil {
		f.blocks[block] = new([factsPerBlock]fact)
	}

	f.count = max(f.count, n+1)
	return &f.blocks[block][n%factsPerBlock]
}

// each calls handle for all known transactions in the order of their numbers.
func (f *facts) each(handle func(n uint32, f *fact)) {
	for i, block := range f.blocks {
		if block == nil {
			continue
		}
		for k := range block {
			if one := &block[k]; one.sent != 0 || one.flags.any(rowSeen|changed) || one.copies > 0 {
				handle(uint32(i*factsPerBlock+k), one)
			}
		}
	}
}

// addRequest records a request that is about to be sent. clock is a counter of all
// requests and answers.
func (f *fact) addRequest(purpose Purpose, clock uint32) {
	if purpose != Post {
		return
	}

	if f.sent == 0 {
		f.sent = clock
	}
	incrementSaturating(&f.unanswered)
}

// addAnswer records an answer. clock and sent are the values of journal.clock at
// the answer and at its request.
//
// The statuses 400, 413, 415, 429 and 503, a replay, and a request without a
// connection claim that this one request changed nothing. A 409, a 500 and a
// missing answer claim nothing. So a committed row contradicts the answers only
// when no request is left that can have committed it.
func (f *fact) addAnswer(a *Answer, queue uint16, clock, sent uint32) {
	if a.Purpose == Post && f.unanswered > 0 {
		f.unanswered--
	}

	if a.Purpose == Other {
		f.addOtherAnswer(a)
		return
	}

	switch a.Class {
	case Committed:
		f.addCommitAnswer(a, queue, clock)
	case Rejected:
		f.addFinalAnswer(answeredRejected, a.ContentHash)
	case Mismatch:
		f.flags |= answeredMismatch
	case Unknown:
		f.flags |= answeredUnknown
	case Malformed:
		f.flags |= answeredMalformed
	case NotFound, Abandoned:
		if f.committed != 0 && f.committed < sent {
			f.flags |= goneAfterCommit
		}
	default:
	}

	if a.Purpose == Post && mayHaveCommitted(a.Class) {
		incrementSaturating(&f.inDoubt)
	}
}

// mayHaveCommitted reports whether an answer of this class leaves it open
// whether the request has committed.
func mayHaveCommitted(c Class) bool {
	switch c {
	case Unknown, Prepared, Conflict, Internal, OtherStatus, Broken, TimedOut, HungUp, Malformed:
		return true
	default:
		return false
	}
}

func (f *fact) addCommitAnswer(a *Answer, queue uint16, clock uint32) {
	message := hashOfID(a.MessageID)
	if f.flags.has(answeredCommitted) {
		if f.Queue != queue {
			f.flags |= differentQueue
		}
		if f.messageID != message {
			f.flags |= differentMessage
		}
	} else {
		f.Queue = queue
		f.messageID = message
		f.committed = clock
	}

	f.addFinalAnswer(answeredCommitted, a.ContentHash)
	if a.Delivered {
		f.flags |= answeredDelivered
	}
	if a.Purpose == Post && !a.Replayed {
		incrementSaturating(&f.executed)
	}
}

// addFinalAnswer stores the content of the first final answer, and records if a
// later answer differs.
func (f *fact) addFinalAnswer(what flags, hash uint64) {
	const final = answeredCommitted | answeredRejected
	if f.flags.any(final) && f.contentHash != hash {
		f.flags |= differentAnswer
	}
	if !f.flags.any(final) {
		f.contentHash = hash
	}

	f.flags |= what
}

// addOtherAnswer records the answer to the different request with the same id. That
// request is sent after the first one is decided. The answer "unknown" does not
// accept it: the database's reply about the id may have been lost. If the request
// took effect, the row and the messages show that.
func (f *fact) addOtherAnswer(a *Answer) {
	switch a.Class {
	case Committed, Rejected, Prepared:
		f.flags |= otherExecuted
	case Malformed:
		f.flags |= answeredMalformed
	default:
	}
}
