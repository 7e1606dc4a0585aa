package verify

// judgeAnswers compares each claim about a transaction with its row and its
// messages. The claims of each answer:
//
//	201, GET committed      the row is committed for good, with this kind, key, topic, tag, queue,
//	                        message id, route, result and times
//	… "delivered"           the message is visible, in that queue
//	… "replayed": false     this very request has committed
//	… "replayed": true      this request has changed nothing: an earlier one had committed
//	202, GET unknown        nothing; but it will be known
//	422 rejected            rolled back for good, and every later answer says the same
//	422 mismatch            another request with the id was decided before
//	400 404 413 415 503     this very request has changed nothing
//	no connection made      this very request has changed nothing
//	409, 500, other, none   nothing
//	GET not found           nothing was committed before the GET was sent
//
// "Nothing was changed" is about one request, not about the id: a retry may
// commit. The claim is false if the row is committed although no request can
// have committed it: no answer says that its request did, and no answer leaves
// it open.
func (c *checker) judgeAnswers(n uint32, f *fact, t transaction) {
	if f.sent == 0 {
		return
	}

	observed := f.flags
	if observed.has(rowMoved) { // earlier answers name the queue and the message on the retired broker
		observed &^= differentAnswer | differentQueue | differentMessage
	}

	committed := observed.has(rowCommitted)
	claims := []struct {
		broken bool
		class  string
		detail string
	}{
		{observed.has(answeredCommitted) && !committed, FalseCommitted, "an answer said committed"},
		{observed.has(rowDiffers), FalseDiffers, "an answer differs from the row"},
		{observed.has(answeredRejected) && committed, FalseRejected, "an answer said 422 rejected"},
		{
			observed.has(answeredRejected) && !committed && !observed.has(rowRejected),
			FalseNotKept,
			"an answer said 422 rejected",
		},
		{
			committed && f.executed == 0 && f.inDoubt == 0 && f.unanswered == 0,
			FalseNothing,
			"every answer said that nothing was changed",
		},
		{
			observed.has(answeredDelivered) && f.copies == 0,
			FalseDelivered,
			"an answer said delivered",
		},
		{
			observed.any(differentAnswer|differentQueue|differentMessage) ||
				observed.has(answeredCommitted|answeredRejected),
			FalseContradiction,
			describeContradiction(observed),
		},
		{f.executed > 1, FalseTwice, "more than one answer said committed without \"replayed\""},
		{observed.has(goneAfterCommit), FalseGone, "a GET found nothing after an answer had said committed"},
		{observed.has(otherExecuted), FalseOther, "another request with the same id was accepted"},
		{observed.has(answeredMismatch), FalseMismatch, "422 idempotency_mismatch, and no other request had this id"},
		{
			observed.any(rowUnknown|askedUnknown) && !observed.any(rowCommitted|rowRejected),
			FalseUnknown,
			"the outcome is still unknown",
		},
		{
			t.behavior == behaviorRejected && committed,
			FalseNotRejected,
			"the local transaction should have refused this request",
		},
		{observed.has(answeredMalformed), FalseMalformed, "an answer does not match the API's specification"},
	}

	for _, claim := range claims {
		if claim.broken {
			c.addFalseAnswer(n, f, claim.class, claim.detail)
		}
	}
}

// addFalseAnswer records a false answer, unless the row or message that would
// prove it true may exist and could not be read.
func (c *checker) addFalseAnswer(n uint32, f *fact, class, detail string) {
	needsRow := class == FalseCommitted || class == FalseNotKept
	rowMayExist := needsRow && c.rowsUnread && !f.flags.has(rowSeen)
	messageMayExist := class == FalseDelivered && c.queuesUnread
	if rowMayExist || messageMayExist {
		c.unproved.answers++
		return
	}

	c.addFinding(class, n, detail+": "+c.describe(f)+c.detailSuffix(n))
}

func describeContradiction(observed flags) string {
	switch {
	case observed.has(answeredCommitted | answeredRejected):
		return "one answer said committed, another rejected"
	case observed.has(differentQueue):
		return "two answers name different queues"
	case observed.has(differentMessage):
		return "two answers name different message ids"
	default:
		return "two answers differ in result, route, times or the reason of the rejection"
	}
}
