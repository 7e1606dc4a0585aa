package rows

import (
	"cmp"
	"slices"
)

// OrderedKey names the ordered messages of one topic and shard key.
type OrderedKey struct{ Topic, ShardKey string }

// SortedKeys sorts the keys by the bytes of topic and shard key, and removes repeats.
// Users' own SQL can take keys in the same order, and cannot deadlock with the
// service then.
func SortedKeys(keys []OrderedKey) []OrderedKey {
	slices.SortFunc(keys, func(a, b OrderedKey) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.ShardKey, b.ShardKey))
	})

	return slices.Compact(keys)
}

const (
	lockKeys = `SELECT txsvc.lock_key(txsvc.key_lock(topic, shard_key))
		FROM unnest($1::text[], $2::text[]) AS key (topic, shard_key)`

	lockOnlyKey = `SELECT txsvc.await_key(txsvc.key_lock($1, $2))`
)

// LockKeys returns the statement that locks keys from SortedKeys until the transaction
// ends. It has to run before the transaction takes their sequence numbers.
func LockKeys(keys []OrderedKey) (sql string, args []any) {
	topics := make([]string, len(keys))
	shardKeys := make([]string, len(keys))
	for i, key := range keys {
		topics[i] = key.Topic
		shardKeys[i] = key.ShardKey
	}

	return lockKeys, []any{topics, shardKeys}
}

// LockFirstKeys is like LockKeys, for a transaction that has locked no key yet. A single
// key needs no arrays, and is not counted among the transaction's advisory locks.
func LockFirstKeys(keys []OrderedKey) (sql string, args []any) {
	if len(keys) == 1 {
		return lockOnlyKey, []any{keys[0].Topic, keys[0].ShardKey}
	}

	return LockKeys(keys)
}
