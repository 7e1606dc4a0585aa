package verify

import (
	"encoding/json"
	"fmt"
	"math"
	"sort"
	"strconv"
	"strings"
)

// plan computes a transaction from its number. The same number always gives the
// same transaction.
type plan struct {
	run             string
	seed            uint64
	kinds           []Kind
	keys            int
	shares          []float64 // in the order of the behavior constants
	anchors         uint32    // the number of orders to which others refer; they are the first transactions
	anchorKindIndex int       // index of these orders' kind
	prefix          string    // of all ids

	weights []int     // running sums of the kinds' weights
	cdf     []float64 // cumulative distribution of the keys; nil: uniform
}

// behavior says how the client behaves in a transaction.
type behavior uint8

const (
	behaviorDuplicate behavior = iota // in the order of Shares.list
	behaviorMismatch
	behaviorHangUp
	behaviorRejected
	behaviorRepeat
	behaviorAsk
	behaviorPlain
)

// transaction is what the plan has computed for one number.
type transaction struct {
	n          uint32
	kind       uint8 // index into plan.kinds
	key        uint32
	behavior   behavior
	randomBits uint64 // for all other choices
}

// repeatsRequest reports whether the client sends the request again after a
// rejection or a hang-up. Half of the clients do.
func (t transaction) repeatsRequest() bool { return t.randomBits&(1<<20) != 0 }

func newPlan(h *header) (*plan, error) {
	p := &plan{
		run:     h.Run,
		seed:    h.Seed,
		kinds:   h.Kinds,
		keys:    h.Keys,
		shares:  h.Shares.list(),
		anchors: h.Anchors,
		prefix:  "v-" + h.Run + "-",
	}

	sum := 0
	for i := range p.kinds {
		if err := p.kinds[i].compile(); err != nil {
			return nil, err
		}
		if p.kinds[i].Name == anchorKind {
			p.anchorKindIndex = i
		}

		sum += p.kinds[i].Weight
		p.weights = append(p.weights, sum)
	}
	if sum <= 0 {
		return nil, fmt.Errorf("the weights of the kinds are %d together: at least 1 is needed", sum)
	}

	p.cdf = cdf(h.Distribution, h.Keys)
	return p, nil
}

// hotShare is the share of the hot key in the distribution Hot.
const hotShare = 0.1

// cdf returns the cumulative distribution of the keys, or nil if all are
// equally frequent.
func cdf(distribution string, keys int) []float64 {
	if distribution == Uniform || keys == 1 {
		return nil
	}

	list := make([]float64, keys)
	sum := 0.0
	for i := range list {
		switch {
		case distribution == Zipf:
			sum += 1 / float64(i+1)
		case i == 0:
			sum += hotShare
		default:
			sum += (1 - hotShare) / float64(keys-1)
		}
		list[i] = sum
	}

	return list
}

// mix is the finalizer of SplitMix64 (Steele, Lea, Flood 2014). It turns
// neighbouring numbers into unrelated ones.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// unitFloat turns random bits into a number in [0, 1).
func unitFloat(bits uint64) float64 { return float64(bits>>11) / (1 << 53) }

func (p *plan) transaction(n uint32) transaction {
	first := mix(p.seed ^ mix(uint64(n)))
	second := mix(first)
	third := mix(second)

	t := transaction{n: n, key: p.drawKey(unitFloat(first)), randomBits: third, behavior: behaviorPlain}
	if n < p.anchors {
		t.kind = uint8(p.anchorKindIndex)
		return t
	}

	weight := int(second % uint64(p.weights[len(p.weights)-1]))
	t.kind = uint8(sort.SearchInts(p.weights, weight+1))

	drawn := unitFloat(mix(third))
	for i, share := range p.shares {
		if drawn < share {
			t.behavior = behavior(i)
			break
		}
		drawn -= share
	}
	if t.behavior == behaviorRejected && p.kinds[t.kind].rejected == nil {
		t.behavior = behaviorPlain
	}

	return t
}

func (p *plan) drawKey(u float64) uint32 {
	if p.cdf == nil {
		return uint32(u * float64(p.keys))
	}

	i := sort.SearchFloat64s(p.cdf, math.Nextafter(u*p.cdf[len(p.cdf)-1], 2))
	return uint32(min(i, p.keys-1))
}

// id returns the id of the transaction with this number. The digits are padded,
// so that ids sort in the order of their numbers.
func (p *plan) id(n uint32) string { return fmt.Sprintf("%s%09d", p.prefix, n) }

// number returns the number in an id. It returns false for ids of other runs.
func (p *plan) number(id string) (uint32, bool) {
	digits, ok := strings.CutPrefix(id, p.prefix)
	if !ok || len(digits) != 9 {
		return 0, false
	}

	n, err := strconv.ParseUint(digits, 10, 32)
	return uint32(n), err == nil && n <= maxCount
}

func (p *plan) shardKey(key uint32) string {
	return p.prefix + "k" + strconv.FormatUint(uint64(key), 10)
}

// anchorOf returns the order that the transaction refers to.
func (p *plan) anchorOf(t transaction) uint32 {
	if p.anchors == 0 {
		return 0
	}
	return uint32(mix(t.randomBits) % uint64(p.anchors))
}

func (p *plan) placeholderValues(t transaction) func(name string) string {
	return func(name string) string {
		switch name {
		case placeholderID:
			return p.id(t.n)
		case placeholderRun:
			return p.run
		case placeholderN:
			return strconv.FormatUint(uint64(t.n), 10)
		case placeholderKey:
			return p.shardKey(t.key)
		case placeholderAnchor:
			return p.id(p.anchorOf(t))
		default:
			return p.shardKey(p.transaction(p.anchorOf(t)).key)
		}
	}
}

// appendPayload appends the payload of the transaction's request.
func (p *plan) appendPayload(b []byte, t transaction) []byte {
	from := p.kinds[t.kind].payload
	if t.behavior == behaviorRejected {
		from = p.kinds[t.kind].rejected
	}
	return from.appendTo(b, p.placeholderValues(t))
}

// The tag, the key and the property that some transactions have.
const (
	ownTag       = "verify"
	propertyName = "verify"
)

func (p *plan) hasOwnTag(t transaction) bool {
	return t.randomBits&3 == 0 && !p.kinds[t.kind].FixedTag
}

func (p *plan) tag(t transaction) string {
	if p.hasOwnTag(t) {
		return ownTag
	}
	return p.kinds[t.kind].Tag
}

func (p *plan) key(t transaction) string {
	if t.randomBits>>2&3 == 0 {
		return "n-" + strconv.FormatUint(uint64(t.n), 10)
	}
	return ""
}

func (p *plan) property(t transaction) string {
	if t.randomBits>>4&3 == 0 {
		return "of-" + strconv.FormatUint(uint64(t.n), 10)
	}
	return ""
}

// requestBody returns the body of the request. If other is true, the request differs
// from the transaction's own one, but only in local_arg, which is not a part of
// the message. withKind and withID say whether the body has the kind and the
// id.
func (p *plan) requestBody(t transaction, other, withKind, withID bool) []byte {
	k := &p.kinds[t.kind]
	b := make([]byte, 0, 512)
	field := func(name, value string) {
		b = append(b, `"`+name+`": `...)
		b = append(b, quote(value)...)
		b = append(b, `, `...)
	}

	b = append(b, '{')
	if withKind {
		field("kind", k.Name)
	}
	if withID {
		field("id", p.id(t.n))
	}
	field("shard_key", p.shardKey(t.key))

	if p.hasOwnTag(t) {
		field("tag", ownTag)
	}
	if key := p.key(t); key != "" {
		b = append(b, `"keys": [`+quote(key)+`], `...)
	}
	if property := p.property(t); property != "" {
		b = append(b, `"properties": {`+quote(propertyName)+`: `+quote(property)+`}, `...)
	}
	if other {
		b = append(b, `"local_arg": "another request", `...)
	}

	if k.selectorArg != nil {
		b = append(b, `"selector_arg": `...)
		b = k.selectorArg.appendTo(b, p.placeholderValues(t))
		b = append(b, `, `...)
	}

	b = append(b, `"payload": `...)
	return append(p.appendPayload(b, t), '}')
}

func quote(s string) string {
	quoted, _ := json.Marshal(s) // it cannot fail for a string
	return string(quoted)
}

// variant chooses between equivalent forms of the request: at the kind's own path
// or not, and with the id in the body or in the header.
func (p *plan) variant(t transaction, to *target) uint64 { return t.randomBits>>8 + uint64(to.index) }
