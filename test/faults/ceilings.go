package faults

import (
	"fmt"
	"slices"
	"time"
)

// Ceilings bound the excuses by the messages that were in flight at the faults.
// Each excused message needs evidence, but most evidence comes from the service
// itself, which could double and announce every message.
type Ceilings struct {
	// SentAgain counts the messages that had passed the proxy, and were unconfirmed at
	// the worst moment of a fault. A message counts once, even if faults overlap.
	SentAgain int `json:"sent_again"`
	// HalvesSentAgain is SentAgain for the TRANSACTION topic. It adds the messages
	// whose commits a broker may have forgotten.
	HalvesSentAgain int `json:"halves_sent_again"`
	// Stranded counts the messages in flight to brokers when they were retired.
	Stranded int `json:"stranded"`
	// Resent counts two copies of maxStretch for each cut, and for each injection that
	// may cause a resend. It holds for each way behind the proxy.
	Resent int `json:"resent"`
	// CutOff counts, for each cut, the messages that package producer begins within maxCut.
	// For the TRANSACTION topic, it counts the half messages that hastyFaults may make a
	// broker give up.
	CutOff map[Way]int `json:"cut_off"`
}

// maxStretch is the load that a service behind a proxy may resend at once: the time around
// a cut, the backlog of the outage, and the copies of the cut before.
const maxStretch = 2 * time.Minute

// inFlight has the measurements of a run that its ceilings depend on.
type inFlight struct {
	proxied      samples
	sentAt       sendTimes
	halvesSentAt sendTimes
	stranded     int
	cuts         []cut
	sideRate     float64
}

func newCeilings(injections []Happened, measured inFlight) Ceilings {
	c := Ceilings{
		SentAgain:       countUnconfirmed(injections, measured.proxied.withoutBacklog(measured.sentAt)),
		HalvesSentAgain: countUnconfirmed(injections, measured.proxied.withoutBacklog(measured.halvesSentAt)),
		Stranded:        measured.stranded,
		CutOff:          make(map[Way]int),
	}
	begunWithin := func(d time.Duration) int { return int(measured.sideRate * d.Seconds()) }

	c.CutOff[Producer] = len(measured.cuts) * begunWithin(maxCut)
	c.Resent = len(measured.cuts) * 2 * begunWithin(maxStretch)

	for _, h := range injections {
		copied, lost := halvesAtRisk(h)
		c.HalvesSentAgain += begunWithin(copied)
		c.CutOff[ProxiedHalves] += begunWithin(lost)
		if mayCauseResend(h) {
			c.Resent += 2 * begunWithin(maxStretch)
		}
	}

	return c
}

// countUnconfirmed counts the messages of each fault's largest sample.
func countUnconfirmed(injections []Happened, unconfirmed samples) int {
	sent := make(map[string]bool)
	for _, h := range injections {
		// The first sample after a fault also counts, because the database may have been down.
		for _, id := range unconfirmed.peak(h.Began, h.Began.Add(h.Took+sampleInterval)) {
			sent[id] = true
		}
	}

	return len(sent)
}

// exception counts the messages that have the same excuse.
type exception struct {
	excuse  string
	count   int
	ceiling int
}

func (e exception) String() string {
	return fmt.Sprintf("%d %s, of at most %d", e.count, e.excuse, e.ceiling)
}

// exceptions returns the excuses that the run has used.
func (r *Result) exceptions() []exception {
	list := []exception{
		{"announced copies behind a proxy", r.Ways[Proxied].Sweep.SentAgain, r.Ceilings.SentAgain},
		{"announced copies in the TRANSACTION topic", r.Ways[ProxiedHalves].Sweep.SentAgain, r.Ceilings.HalvesSentAgain},
		{"copies from resends behind a proxy", r.Ways[Proxied].Sweep.Resent, r.Ceilings.Resent},
		{"copies from resends in the TRANSACTION topic", r.Ways[ProxiedHalves].Sweep.Resent, r.Ceilings.Resent},
		{"copies on retired brokers", r.Sweep.LeftBehind, r.Ceilings.Stranded},
		{"messages repaired late", r.Total.RepairedLate, r.Ceilings.Stranded},
	}
	for _, way := range ways {
		excuse := fmt.Sprintf("messages cut off (%s)", way)
		list = append(list, exception{excuse, r.Ways[way].Sweep.CutOff, r.Ceilings.CutOff[way]})
	}

	return slices.DeleteFunc(list, func(e exception) bool { return e.count == 0 })
}

// judgeExceptions adds a finding for each excuse that is above its ceiling.
func (r *Result) judgeExceptions() {
	for _, e := range r.exceptions() {
		if e.count > e.ceiling {
			r.addFinding("too many excuses: %s", e)
		}
	}
}
