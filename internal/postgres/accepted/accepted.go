// Package accepted stores, for each topic, the list of queues that operators have
// accepted, and the queues that replicas have last seen.
package accepted

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var (
	selectLists = statements.Get("selectLists")
	acceptFirst = statements.Get("acceptFirst")
	accept      = statements.Get("accept")
)

// ErrOtherVersion says that somebody else has accepted another list meanwhile.
var ErrOtherVersion = errors.New("another list of queues was accepted meanwhile")

// Lists is the table of accepted lists. It is safe for concurrent use.
type Lists struct{ db *postgres.DB }

// New returns the accepted lists of the database.
func New(db *postgres.DB) *Lists { return &Lists{db: db} }

// AcceptedQueues returns the accepted lists of the topics. A topic without one
// is missing in the result.
func (s *Lists) AcceptedQueues(ctx context.Context, topics []string) (map[string]txn.AcceptedQueues, error) {
	lists, err := postgres.CollectMap(ctx, s.db, scanList, selectLists, stmt.Args{"topics": topics})
	return lists, postgres.Wrap(err, "reading accepted queues")
}

// AcceptFirst records the list of a topic that has none. It also records the
// selector, if it is not empty and none is recorded. Of several callers at
// once, one succeeds, and all get the recorded list.
func (s *Lists) AcceptFirst(
	ctx context.Context, topic string, queues []txn.Queue, selector string,
) (txn.AcceptedQueues, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	_, err := s.db.Exec(ctx, acceptFirst, stmt.Args{"topic": topic, "queues": formatQueues(queues), "selector": selector})
	if err != nil {
		return txn.AcceptedQueues{}, fmt.Errorf("recording the queues of topic %s: %w", topic, err)
	}

	lists, err := s.AcceptedQueues(ctx, []string{topic})
	return lists[topic], err
}

// Accept replaces the topic's accepted list, and the selector of its ordered
// messages unless selector is empty. version is the version of the list to
// replace, or 0 if there is none; if it is not the recorded one, the error is
// ErrOtherVersion. The old list stays in use during the pause.
func (s *Lists) Accept(
	ctx context.Context, topic string, queues []txn.Queue, selector string, version int64, pause time.Duration,
) (txn.AcceptedQueues, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	_, list, err := scanList(s.db.Pool().QueryRow(ctx, accept, stmt.Args{
		"topic": topic, "queues": formatQueues(queues), "selector": selector, "version": version, "pause": pause,
	}))
	if err != nil || list.Version != version+1 {
		return list, fmt.Errorf("accepting the queues of topic %s: %w", topic, explainMismatch(err))
	}

	return list, nil
}

// explainMismatch explains why the statement accept did not replace the expected
// version: err if the database failed, otherwise ErrOtherVersion.
func explainMismatch(err error) error {
	if err == nil || errors.Is(err, pgx.ErrNoRows) {
		return ErrOtherVersion
	}
	return err
}

func scanList(row pgx.Row) (topic string, list txn.AcceptedQueues, err error) {
	var queues, previous []string
	err = row.Scan(&topic, &queues, &list.Version, &list.AcceptedAt, &previous, &list.Pause,
		&list.Selector, &list.PreviousSelector)
	if err != nil {
		return "", list, err
	}

	list.AcceptedAt = list.AcceptedAt.UTC()
	list.Pause = max(list.Pause, 0)

	list.Queues, err = parseQueues(queues)
	if err != nil {
		return topic, list, err
	}

	list.Previous, err = parseQueues(previous)
	return topic, list, err
}

func formatQueues(queues []txn.Queue) []string {
	texts := make([]string, len(queues))
	for i, q := range queues {
		texts[i] = q.String()
	}
	return texts
}

func parseQueues(texts []string) ([]txn.Queue, error) {
	var queues []txn.Queue
	for _, text := range texts {
		q, err := txn.ParseQueue(text)
		if err != nil {
			return nil, err
		}
		queues = append(queues, q)
	}
	return queues, nil
}
