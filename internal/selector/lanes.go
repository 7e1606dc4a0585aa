package selector

import (
	"cmp"
	"errors"
	"math/bits"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// lanes picks a lane, and then another selector picks one of the lane's queues.
// An exact match wins over a prefix, and a longer prefix over a shorter one.
// Then come the shares of the shard keys, and last the default lane.
type lanes struct {
	source      source
	exact       map[string]*rule
	prefixes    []prefixes // longest first
	shares      []share    // in order
	defaultRule *rule      // the default lane; nil: there is none
	seed        uint64
	splitReason string // see SplitsKeys
	hasUserCode bool   // the selector within the lanes is a user's own
}

// prefixes has all prefixes of one length.
type prefixes struct {
	length int
	rules  map[string]*rule
}

// share is the range of hash values (see lanes.point) whose shard keys go to
// one lane. It begins where the previous share ends.
type share struct {
	end  uint64
	rule *rule
}

// rule is one way to reach a lane: an exact value, a prefix, a share or the default.
type rule struct {
	lane   *lane
	reason string // precedes the reason of the lane's selector
}

// lane is a set of queues with the selector that picks one.
type lane struct {
	name  string
	refs  []QueueRef
	inner txn.Selector
	parts listCache[[]txn.Queue]
}

// buildLanes returns the selector, or all mistakes.
func buildLanes(r Registry, outerSpec Spec, depth int) (txn.Selector, []*OptionError) {
	spec := outerSpec.Lanes
	if spec == nil {
		return nil, []*OptionError{OptionErrorf("", "by and lanes are required")}
	}

	mistakes := spec.check()
	sample, inner := r.build(spec.Within, depth+1)
	mistakes = append(mistakes, prefixPointers("/within", inner)...)
	if spec.Within.OnChange != "" {
		mistakes = append(mistakes, OptionErrorf("/within/on_change", "belongs to the enclosing selector"))
	}
	if len(mistakes) > 0 {
		return nil, mistakes
	}

	src, _ := parseSource(spec.By) // it was checked above

	// Every depth has its own seed. Otherwise, a canary inside a lane of
	// another canary would get either all of its keys or none.
	l := &lanes{
		source:      src,
		exact:       make(map[string]*rule),
		seed:        mix64(uint64(depth) + 1),
		splitReason: whyLanesSplitKeys(spec.By, sample),
		hasUserCode: txn.RunsUserCode(sample),
	}

	for i := range spec.Lanes {
		// Each lane gets its own selector, because a selector caches results
		// for its lists of queues.
		inner, mistakes := r.build(spec.Within, depth+1)
		if mistakes != nil {
			return nil, prefixPointers("/within", mistakes)
		}
		l.add(&spec.Lanes[i], inner)
	}

	slices.SortFunc(l.prefixes, func(a, b prefixes) int { return cmp.Compare(b.length, a.length) })
	return l, nil
}

// add appends a lane.
func (l *lanes) add(spec *Lane, inner txn.Selector) {
	to := &lane{name: spec.Name, refs: spec.Queues, inner: inner}

	for _, match := range spec.rules() {
		matched := newRule(to, "match "+match)
		if prefix, ok := strings.CutSuffix(match, "*"); ok {
			l.addPrefix(prefix, matched)
		} else {
			l.exact[match] = matched
		}
	}

	if units := spec.units(); units > 0 {
		var start uint64
		if n := len(l.shares); n > 0 {
			start = l.shares[n-1].end
		}
		l.shares = append(l.shares, share{start + uint64(units), newRule(to, "share "+formatPercent(spec.Share)+"%")})
	}

	if spec.Name == LaneDefault {
		l.defaultRule = newRule(to, "no rule")
	}
}

func newRule(to *lane, why string) *rule {
	return &rule{lane: to, reason: "lane " + to.name + " (" + why + "), "}
}

func (l *lanes) addPrefix(prefix string, to *rule) {
	i := slices.IndexFunc(l.prefixes, func(p prefixes) bool { return p.length == len(prefix) })
	if i < 0 {
		i = len(l.prefixes)
		l.prefixes = append(l.prefixes, prefixes{len(prefix), make(map[string]*rule)})
	}

	l.prefixes[i].rules[prefix] = to
}

func (l *lanes) Name() string { return TypeLanes }

func (l *lanes) Select(queues []txn.Queue, in txn.SelectorInput) (txn.Route, error) {
	if len(queues) == 0 {
		return txn.Route{}, noQueueError()
	}

	laneValue, innerInput, err := l.source.read(in)
	if err != nil {
		return txn.Route{}, err
	}

	matched := l.ruleFor(laneValue, in.ShardKey)
	if matched == nil && laneValue.given {
		return txn.Route{}, l.source.fieldError("names no lane, and there is no default lane")
	}
	if matched == nil {
		return txn.Route{}, l.source.fieldError("is required: it names the lane, and there is no default lane")
	}

	return matched.selectQueue(queues, innerInput, l.source)
}

// ruleFor returns the rule for a message, or nil.
func (l *lanes) ruleFor(laneValue value, key string) *rule {
	if laneValue.given {
		text := laneValue.text
		if laneValue.json != nil {
			text = string(laneValue.json)
		}
		if matched := l.match(text); matched != nil {
			return matched
		}
	}

	if len(l.shares) > 0 {
		point := l.point(key)
		for _, s := range l.shares {
			if point < s.end {
				return s.rule
			}
		}
	}

	return l.defaultRule
}

func (l *lanes) match(text string) *rule {
	if matched := l.exact[text]; matched != nil {
		return matched
	}

	for _, p := range l.prefixes {
		if len(text) < p.length {
			continue
		}
		if matched := p.rules[text[:p.length]]; matched != nil {
			return matched
		}
	}

	return nil
}

// point hashes the shard key to a number below shareUnits, which decides the
// key's share. This hash is independent of the one that picks the queue,
// because otherwise the keys of a canary lane would only use a few of its
// queues.
func (l *lanes) point(key string) uint64 {
	point, _ := bits.Mul64(mix64(fnv1a64(key)^l.seed), shareUnits)
	return point
}

// selectQueue picks a queue of the rule's lane.
func (r *rule) selectQueue(queues []txn.Queue, in txn.SelectorInput, src source) (txn.Route, error) {
	laneQueues := r.lane.queues(queues)
	if len(laneQueues) == 0 {
		return txn.Route{}, txn.BrokerUnavailable(nil,
			"the lane %s has no usable queue now: the topic has none of its queues (%s)",
			r.lane.name, refList(r.lane.refs))
	}

	route, err := r.lane.inner.Select(laneQueues, in)
	if err != nil {
		return txn.Route{}, r.lane.wrapError(err, src)
	}

	route.Selector = TypeLanes
	route.Reason = r.reason + route.Reason
	if route.Lane == "" {
		route.Lane = r.lane.name
	} else {
		route.Lane = r.lane.name + "/" + route.Lane
	}

	return route, nil
}

func refList(refs []QueueRef) string {
	texts := make([]string, len(refs))
	for i, ref := range refs {
		texts[i] = ref.String()
	}
	return strings.Join(texts, ", ")
}

// queues returns the queues of the list that belong to the lane.
func (l *lane) queues(list []txn.Queue) []txn.Queue {
	return l.parts.get(list, func(list []txn.Queue) []txn.Queue {
		var part []txn.Queue
		for _, queue := range list {
			if slices.ContainsFunc(l.refs, func(ref QueueRef) bool { return ref.matches(queue) }) {
				part = append(part, queue)
			}
		}
		return part
	})
}

// wrapError adds the lane's name to an error of its selector. It also corrects
// the error's JSON Pointers if that selector saw only a part of selector_arg.
func (l *lane) wrapError(err error, src source) error {
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code == txn.CodeInternal {
		return err
	}

	wrapped := *e
	wrapped.Fields = slices.Clone(e.Fields)
	for i, field := range wrapped.Fields {
		if rest, ok := strings.CutPrefix(field.Pointer, argPointer); ok && src.takesArg() {
			wrapped.Fields[i].Pointer = argPointer + "/arg" + rest
		}
		wrapped.Fields[i].Message = "in the lane " + l.name + ": " + field.Message
	}

	wrapped.Detail = "in the lane " + l.name + ": " + e.Detail
	if e.Code == txn.CodeInvalidRequest && len(wrapped.Fields) > 0 {
		wrapped.Detail = txn.Invalid(wrapped.Fields...).Detail
	}

	return &wrapped
}
