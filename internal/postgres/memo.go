package postgres

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// memoAge is about how long a change stays unnoticed that a revision does not show. The
// age varies, because replicas that start together would all read at the same moment.
const memoAge = 2 * time.Minute

// Memo keeps the result of a query about many topics while their table stays the
// same. Replicas repeat such queries every few seconds, and the rows rarely change.
// It is safe for concurrent use. The zero value is ready.
type Memo[T any] struct {
	mu   sync.Mutex
	last memoEntry[T]
}

type memoEntry[T any] struct {
	topics   []string
	revision string
	expires  time.Time
	value    T
}

// Get returns the result of read, which the caller must not change. The statement
// selectRevision must return another text after each change of the table. For few
// topics, Get always calls read.
func (m *Memo[T]) Get(
	ctx context.Context, db *DB, selectRevision string, topics []string, read func() (T, error),
) (value T, err error) {
	if len(topics) <= FewTopics {
		return read()
	}

	// The revision comes first, so that a change during read causes another read.
	revision, err := Value[string](ctx, db, selectRevision)
	if err != nil {
		return value, err
	}

	m.mu.Lock()
	last := m.last
	m.mu.Unlock()
	if last.revision == revision && time.Now().Before(last.expires) && slices.Equal(last.topics, topics) {
		return last.value, nil
	}

	value, err = read()
	if err != nil {
		return value, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = memoEntry[T]{
		topics:   slices.Clone(topics),
		revision: revision,
		expires:  time.Now().Add(pause.Jitter(memoAge)),
		value:    value,
	}

	return value, nil
}
