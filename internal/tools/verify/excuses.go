package verify

// Excuses name the messages for which a program that causes faults expects less
// than the usual promises. Each function gets the TX_ID of a message, and may
// be nil. A report counts excused messages apart from violations.
type Excuses struct {
	// CutOff reports whether the message was visible in a part of the commit
	// log that a broker has lost. Behind a proxy, only a later message reveals
	// that. So the message must return, but may do so behind later messages of
	// its key.
	CutOff func(id string) bool
	// Repaired is CutOff for a service that reads the queues. The message must
	// return, and in order within its queue. But if its key has moved to
	// another broker, later messages there do not wait for it.
	Repaired func(id string) bool
	// SentAgain returns how often a service behind a proxy has announced that
	// it sends the message again. The message may have that many extra copies,
	// in the same queue and with the same message id.
	SentAgain func(id string) int
	// Strayed returns how often that service has announced that the proxy's
	// route changed while it sent the message. The message may have that many
	// extra copies in other queues, with the same message id.
	Strayed func(id string) int
}

func (e Excuses) cutOff(id string) bool { return e.CutOff != nil && e.CutOff(id) }

func (e Excuses) repaired(id string) bool { return e.Repaired != nil && e.Repaired(id) }

func (e Excuses) sentAgain(id string) int {
	if e.SentAgain == nil {
		return 0
	}
	return e.SentAgain(id)
}

func (e Excuses) strayed(id string) int {
	if e.Strayed == nil {
		return 0
	}
	return e.Strayed(id)
}
