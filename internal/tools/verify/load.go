package verify

import (
	"errors"
	"fmt"
	"regexp"
	"time"
)

// The distributions of shard keys.
const (
	Uniform = "uniform" // all keys are equally frequent
	Zipf    = "zipf"    // the frequency of the k-th key is proportional to 1/k
	Hot     = "hot"     // one key gets a tenth of all transactions, and the others share the rest
)

// Load describes the requests. The same Load with the same Run always makes the
// same requests. Fields that are zero, except the shares, have the default in
// their comment.
type Load struct {
	Run  string // part of every id: 1 to 20 characters of a-z and 0-9; default: made from the time
	Seed uint64 // for all random choices

	Kinds        []KindLoad
	AllKinds     bool   // adds all other kinds for which a payload is known; also the default if Kinds is empty
	Keys         int    // number of shard keys; default: 1000
	Distribution string // of the shard keys; default: Uniform

	Count       int           // number of transactions; 0: as many as Duration allows
	Duration    time.Duration // 0: until Count is reached
	Rate        float64       // transactions per second; 0: as fast as Concurrency allows
	Concurrency int           // transactions at the same time; default: 32

	RequestTimeout time.Duration // for one request; default: 15 s
	RetryFor       time.Duration // a transaction without a final answer is given up after this time; default: 2 min

	Shares Shares
}

// KindLoad is one kind of the load. Its templates are JSON with placeholders:
// {{id}}, {{shard_key}}, {{n}}, {{run}}, {{anchor}}, {{anchor_key}}, {{pad:N}};
// see docs/faults.md#verify-your-own-stack.
type KindLoad struct {
	Name        string
	Weight      int    // frequency relative to the other kinds; default: 1
	Payload     string // template; shipped kinds have a default
	Rejected    string // template of a payload that the local transaction refuses; empty: no transaction is refused
	SelectorArg string // template of selector_arg; empty: none
	Table       string // the business table, with the transaction's id in its column id; shipped kinds have a default
	Ordered     bool   // treat the kind as ordered, even if GET /v1/kinds does not say so
}

// Shares are the fractions of all transactions, from 0 to 1, in which the
// client does something unusual.
type Shares struct {
	Duplicate float64 `json:"duplicate"` // the same request goes to two replicas at once
	Mismatch  float64 `json:"mismatch"`  // a different request with the same id follows, and gets a 422
	// The client hangs up before the answer; half of these clients repeat the
	// request later.
	HangUp   float64 `json:"hang_up"`
	Rejected float64 `json:"rejected"` // the local transaction refuses it: 422, and no message
	Repeat   float64 `json:"repeat"`   // the client repeats the request after its answer
	Ask      float64 `json:"ask"`      // a GET follows
}

// DefaultShares returns the shares that txsvc verify uses.
func DefaultShares() Shares {
	return Shares{Duplicate: 0.03, Mismatch: 0.01, HangUp: 0.02, Rejected: 0.03, Repeat: 0.03, Ask: 0.03}
}

func (s Shares) list() []float64 {
	return []float64{s.Duplicate, s.Mismatch, s.HangUp, s.Rejected, s.Repeat, s.Ask}
}

var runNamePattern = regexp.MustCompile(`^[a-z0-9]{1,20}$`)

func (l *Load) setDefaults(now time.Time) {
	if l.Run == "" {
		l.Run = now.UTC().Format("0102t150405") + fmt.Sprintf("%03d", now.Nanosecond()/1e6)
	}

	setDefault(&l.Keys, 1000)
	setDefault(&l.Distribution, Uniform)
	setDefault(&l.Concurrency, 32)
	setDefault(&l.RequestTimeout, 15*time.Second)
	setDefault(&l.RetryFor, 2*time.Minute)

	for i := range l.Kinds {
		setDefault(&l.Kinds[i].Weight, 1)
	}
}

func setDefault[T comparable](value *T, def T) {
	var zero T
	if *value == zero {
		*value = def
	}
}

// Limits of a load. The number of a transaction has 32 bits.
const (
	maxCount = 1 << 30
	maxKeys  = 10_000_000
)

func (l *Load) validate() error {
	switch {
	case !runNamePattern.MatchString(l.Run):
		return fmt.Errorf("run %q: up to 20 characters of a-z and 0-9 are allowed", l.Run)
	case l.Count < 0 || l.Count > maxCount:
		return fmt.Errorf("count %d: 0 to %d are allowed", l.Count, maxCount)
	case l.Count == 0 && l.Duration <= 0:
		return errors.New("a load needs a count or a duration")
	case l.Keys < 1 || l.Keys > maxKeys:
		return fmt.Errorf("keys %d: 1 to %d are allowed", l.Keys, maxKeys)
	case l.Distribution != Uniform && l.Distribution != Zipf && l.Distribution != Hot:
		return fmt.Errorf("distribution %q: it is one of uniform, zipf, hot", l.Distribution)
	case l.Rate < 0 || l.Concurrency < 1:
		return fmt.Errorf("rate %g and concurrency %d must not be negative", l.Rate, l.Concurrency)
	}

	sum := 0.0
	for _, share := range l.Shares.list() {
		if share < 0 || share > 1 {
			return fmt.Errorf("a share of %g: 0 to 1 are allowed", share)
		}
		sum += share
	}
	if sum > 1 {
		return fmt.Errorf("the shares are %g together: at most 1 is allowed", sum)
	}

	return nil
}
