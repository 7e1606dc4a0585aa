package verify

import "fmt"

// judge judges all transactions. Call it once, after all rows and messages.
func (c *checker) judge() {
	c.journal.facts.each(func(n uint32, f *fact) {
		t := c.plan.transaction(n)
		c.count(t, f)
		c.judgeMessages(n, f, t)
		c.judgeAnswers(n, f, t)
	})

	c.judgeOrder()
}

func (c *checker) count(t transaction, f *fact) {
	k := &c.kinds[t.kind]
	if f.sent != 0 {
		k.posted++
	}
	if f.flags.has(rowCommitted) {
		k.committed++
	}
	if f.flags.has(rowRejected) {
		k.rejected++
	}
	if f.copies > 0 {
		k.visible++
	}

	if f.flags.has(hasSeq) {
		k.ordered = true
	}
}

func (c *checker) judgeMessages(n uint32, f *fact, t transaction) {
	committed := f.flags.has(rowCommitted)
	wrongQueue := f.flags.has(wrongTopic)
	for _, class := range f.violations(committed) {
		switch {
		case class == Lost && c.queuesUnread:
			c.unproved.lost++
		case class == Lost:
			c.addFinding(Lost, n, "the row is committed, no message is visible: "+c.describe(f))
		case class == Ghost && c.rowsUnread:
			c.unproved.ghosts++
		case class == Ghost:
			c.addFinding(Ghost, n, "a message is visible, no committed row: "+c.describe(f))
		case class == Doubled:
			c.judgeCopies(n, f)
		case class == WrongQueue:
			wrongQueue = true
		case class == WrongContent:
			f.flags |= wrongContent
			c.addDetail(n, "the message id differs from the id in the row and the answers")
		}
	}

	hasBoth := f.copies > 0 && committed
	if c.plan.kinds[t.kind].BodyResult && hasBoth && c.bodyHashes[n] != c.resultHashes[n] {
		f.flags |= wrongContent
		c.addDetail(n, "the body is not the row's result")
	}

	if wrongQueue {
		c.addFinding(WrongQueue, n, c.describe(f)+c.detailSuffix(n))
	}
	if f.flags.has(wrongContent) {
		c.addFinding(WrongContent, n, c.describe(f)+c.detailSuffix(n))
	}

	switch {
	case !c.isHalfDone(n, f):
	case !committed && c.rowsUnread:
		c.unproved.ghosts++
	default:
		c.addFinding(HalfDone, n, fmt.Sprintf("%s; its change is in the table %s: %t",
			c.describe(f), c.kinds[t.kind].table, f.flags.has(changed)))
	}

	if f.sent == 0 {
		c.addFinding(Unsent, n, "the journal has no request with this id: "+c.describe(f))
	}
}

// judgeCopies counts the extra copies that have no excuse.
func (c *checker) judgeCopies(n uint32, f *fact) {
	extra := uint64(f.copies - 1)
	allowed := min(extra, uint64(c.excuses.sentAgain(c.plan.id(n))))
	c.sentAgain += allowed

	if extra > allowed {
		c.addFindings(Doubled, extra-allowed, n, fmt.Sprintf("%d copies are visible: %s", f.copies, c.describe(f)))
	}
}

func (c *checker) detailSuffix(n uint32) string {
	if detail, ok := c.details[n]; ok {
		return "; " + detail
	}
	return ""
}

// addFinding records a violation in one transaction.
func (c *checker) addFinding(class string, n uint32, detail string) {
	c.addFindings(class, 1, n, detail)
}

func (c *checker) addFindings(class string, count uint64, n uint32, detail string) {
	c.kinds[c.plan.transaction(n).kind].violations += count
	c.found.add(class, count, n, c.plan.id(n), detail)
}

// describe describes the row and the messages of a transaction.
func (c *checker) describe(f *fact) string {
	row := "no row"
	switch {
	case f.flags.has(rowCommitted):
		row = "row committed, queue " + c.journal.queueNames[f.Queue]
	case f.flags.has(rowRejected):
		row = "row rolled back (rejected)"
	case f.flags.has(rowAbandoned):
		row = "row abandoned"
	case f.flags.has(rowUnknown):
		row = "outcome unknown"
	}

	if f.flags.has(rowPending) {
		row += ", delivery pending"
	}
	if f.flags.has(hasSeq) {
		row += fmt.Sprintf(", line %d", f.Line)
	}

	if f.copies == 0 {
		return row + "; not visible"
	}
	return fmt.Sprintf("%s; visible in %s at offset %d", row, c.journal.queueNames[f.seenQueue], f.offset)
}
