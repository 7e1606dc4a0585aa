package publishing

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// declareEvery is the pause between two checks that the database still has the topics.
const declareEvery = time.Second

// Declare stores the topics in the database, so that txsvc.publish accepts them. After its first success, it only restores topics
// that the database has lost, because two services with different settings would otherwise overwrite each other all the time.
func (s *Sender) Declare(ctx context.Context) error {
	if len(s.names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timing.StatementWithin)
	defer cancel()
	known, err := s.ports.Store.DeclaredTopics(ctx, s.names)
	if err != nil {
		return err
	}
	if s.everDeclared.Load() {
		return s.restore(ctx, s.without(known))
	}
	if err := s.ports.Store.Declare(ctx, s.declared); err != nil {
		return err
	}
	s.everDeclared.Store(true)
	for _, before := range known {
		if own := s.topics[before.Name].Declared; own != before {
			s.log.WarnContext(ctx, "a topic has other settings than in the service that started before: all that share it need the same, because any of them sends what is published",
				"topic", own.Name, "selector", own.Selector, "selector_before", before.Selector, "ordered", own.Ordered, "ordered_before", before.Ordered,
				"proxied", own.Proxied, "proxied_before", before.Proxied)
		}
	}
	return nil
}

func (s *Sender) restore(ctx context.Context, lost []txn.DeclaredTopic) error {
	if len(lost) == 0 {
		return nil
	}
	if err := s.ports.Store.Declare(ctx, lost); err != nil {
		return err
	}
	s.log.WarnContext(ctx, "the database had lost topics, as after a reset; they are declared again", "topics", len(lost))
	return nil
}

// IsDeclared reports whether this process has declared its topics, and the database has all of them now.
func (s *Sender) IsDeclared(ctx context.Context) bool {
	if len(s.names) == 0 {
		return true
	}
	if !s.everDeclared.Load() {
		return false
	}
	known, err := s.ports.Store.DeclaredTopics(ctx, s.names)
	return err == nil && len(known) == len(s.names)
}

// without returns the topics of this process that are not among known.
func (s *Sender) without(known []txn.DeclaredTopic) []txn.DeclaredTopic {
	has := make(map[string]bool, len(known))
	for _, t := range known {
		has[t.Name] = true
	}
	return slices.DeleteFunc(slices.Clone(s.declared), func(t txn.DeclaredTopic) bool { return has[t.Name] })
}

// keepDeclared calls Declare until ctx is done.
func (s *Sender) keepDeclared(ctx context.Context) {
	pause.Every(ctx, declareEvery, nil, func(ctx context.Context) {
		if err := s.Declare(ctx); err != nil {
			s.log.DebugContext(ctx, "declaring topics; it is tried again", "error", err)
		}
	})
}
