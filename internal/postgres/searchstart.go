package postgres

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"
)

// FewTopics is the number of topics up to which a search looks each one up. Beyond
// it, a search first finds the topics that have messages.
const FewTopics = 16

// Floors say where searches for waiting messages begin: no message waits below a
// floor, and none can come. Package floors finds them. With the zero value, all
// searches begin at the front. Nobody may change a value that a DB has.
type Floors struct {
	// Published has, by topic, a sequence number in txsvc.published. Statements ignore it
	// unless the server and the sequence txsvc.seq still have this Origin.
	Published map[string]int64
	Origin    string
	// Common is the floor of the topics that had no waiting message.
	Common int64
	// ScansTopics says that one scan of txsvc.published costs less than a lookup for
	// each topic, because there are many topics and few dead rows.
	ScansTopics bool

	Rows RowFloors

	// IsVacuumBlocked says that an old snapshot keeps dead rows in the tables.
	IsVacuumBlocked bool
}

// RowFloors are the floors in txsvc.transactions. They are zero unless an old
// snapshot has left dead rows.
type RowFloors struct {
	// Revision is the result of txsvc.revision() for which the floors hold.
	// Statements that keep the order within a key check it. Other statements may
	// overlook a row until the floors are raised again.
	Revision string

	Leases LeaseFloors
	// HasOverdue says that a pending row has been due for some seconds.
	HasOverdue bool
	// Scheduled has the earliest deliver_at, by topic.
	Scheduled map[string]time.Time
	// Prepared has the earliest due_at in txsvc.prepared, by kind.
	Prepared map[string]time.Time

	// Keys has the sequence number before the head of each known key, by topic and shard
	// key. The rows of all other keys have a lease_until from Since on, and lie
	// behind their topic's sequence number in Topics. So a stuck key holds no other key's
	// floor back.
	Keys   map[string]map[string]int64
	Topics map[string]int64
	Since  time.Time
	// Outbox is like Keys for the unordered rows of the outbox. It has their
	// earliest lease_until, by broker and topic.
	Outbox map[string]map[string]time.Time
	// HasFewKeys is false if many keys are unknown, as in a backlog.
	HasFewKeys bool
	// Searches counts how often the floors in Keys and Outbox are used.
	Searches *Searches

	encoded encodedFloors
}

// LeaseFloors has the earliest lease_until of the pending rows in each part of the
// index transactions_due. So a row that is stuck in one part makes no search pass
// the dead rows of another.
type LeaseFloors struct {
	Half, Outbox, OrderedHalf, OrderedOutbox time.Time
}

// encodedFloors has the maps of RowFloors as JSON. Statements run far more often
// than the floors change, so the maps are encoded only once.
type encodedFloors struct {
	scheduled, topics, keys, outbox string
	keysByTopic                     map[string]string
}

// Floors returns the present floors.
func (db *DB) Floors() *Floors {
	if f := db.floors.Load(); f != nil {
		return f
	}
	return &Floors{}
}

// SetFloors replaces the floors.
func (db *DB) SetFloors(f Floors) { db.floors.Store(&f) }

// PreparedFloor returns the time before which no prepared transaction of the kind
// is due. A kind gets a floor only after the first call for that kind.
func (db *DB) PreparedFloor(kind string) time.Time {
	db.preparedKinds.LoadOrStore(kind, nil)
	return db.Floors().Rows.Prepared[kind]
}

// PreparedKinds returns the kinds for which PreparedFloor was called.
func (db *DB) PreparedKinds() (kinds []string) {
	for kind := range db.preparedKinds.Range {
		kinds = append(kinds, kind.(string)) //nolint:forcetypeassert // the map holds nothing else
	}
	return kinds
}

// OfTopics returns the floor of each topic in txsvc.published.
func (f *Floors) OfTopics(topics []string) []int64 {
	seqs := make([]int64, len(topics))
	for i, topic := range topics {
		seqs[i] = f.Published[topic]
	}
	return seqs
}

// Lookups returns those of the topics that a search has to look up one by one, with
// their floors. With ScansTopics, a scan from Common on finds the others.
func (f *Floors) Lookups(topics []string) (names []string, seqs []int64) {
	if !f.ScansTopics {
		return topics, f.OfTopics(topics)
	}

	for _, topic := range topics {
		if seq := f.Published[topic]; seq < f.Common {
			names = append(names, topic)
			seqs = append(seqs, seq)
		}
	}

	return names, seqs
}

// ScansFromFront is ScansTopics for a search without floors, which would read each
// row that an old snapshot keeps.
func (f *Floors) ScansFromFront() bool { return f.ScansTopics && !f.IsVacuumBlocked }

// OfKey returns a sequence number up to which neither table has a waiting message of
// the key.
func (f *RowFloors) OfKey(topic, shardKey string) int64 {
	f.Searches.count(topic, shardKey)

	if seq, isKnown := f.Keys[topic][shardKey]; isKnown {
		return min(seq, f.Topics[topic])
	}
	return f.Topics[topic]
}

// OfAllKeys returns the lowest floor of the topic's keys.
func (f *RowFloors) OfAllKeys(topic string) int64 {
	lowest := f.Topics[topic]
	for _, seq := range f.Keys[topic] {
		lowest = min(lowest, seq)
	}
	return lowest
}

// OfOutbox returns the earliest lease_until of the unordered outbox rows of a broker
// and topic.
func (f *RowFloors) OfOutbox(broker, topic string) time.Time {
	if !f.HasFewKeys {
		return f.Leases.Outbox
	}
	f.Searches.count(broker, topic)

	if first, isKnown := f.Outbox[broker][topic]; isKnown && first.Before(f.Since) {
		return first
	}
	return f.Since
}

// OfLeases returns the earliest lease_until of all pending rows.
func (f *RowFloors) OfLeases() time.Time {
	l := f.Leases
	return slices.MinFunc([]time.Time{l.Half, l.Outbox, l.OrderedHalf, l.OrderedOutbox}, time.Time.Compare)
}

// Encode prepares the results of the methods that return JSON. Call it when the
// maps are complete.
func (f *RowFloors) Encode() {
	f.encoded = encodedFloors{
		scheduled:   encodeFloors(f.Scheduled),
		topics:      encodeFloors(f.Topics),
		keys:        encodeFloors(f.Keys),
		outbox:      encodeFloors(f.Outbox),
		keysByTopic: make(map[string]string, len(f.Keys)),
	}

	for topic, keys := range f.Keys {
		f.encoded.keysByTopic[topic] = encodeFloors(keys)
	}
}

func encodeFloors[V int64 | time.Time | map[string]int64 | map[string]time.Time](floors map[string]V) string {
	encoded, _ := json.Marshal(floors) // these types never fail
	return string(encoded)
}

// noFloors is the JSON of a nil map.
const noFloors = "null"

// ScheduledJSON returns Scheduled as an argument of the type jsonb.
func (f *RowFloors) ScheduledJSON() string { return cmp.Or(f.encoded.scheduled, noFloors) }

// TopicsJSON returns Topics as an argument of the type jsonb.
func (f *RowFloors) TopicsJSON() string { return cmp.Or(f.encoded.topics, noFloors) }

// KeysJSON returns Keys as an argument of the type jsonb.
func (f *RowFloors) KeysJSON() string { return cmp.Or(f.encoded.keys, noFloors) }

// KeysOfJSON returns one topic's part of Keys as an argument of the type jsonb.
func (f *RowFloors) KeysOfJSON(topic string) string {
	return cmp.Or(f.encoded.keysByTopic[topic], noFloors)
}

// OutboxJSON returns Outbox as an argument of the type jsonb.
func (f *RowFloors) OutboxJSON() string { return cmp.Or(f.encoded.outbox, noFloors) }
