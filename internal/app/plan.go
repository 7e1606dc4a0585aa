package app

import (
	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/delivery/publishing"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/participant"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/txn"
)

// plan has the checked contents of a configuration file, ready for a service.
type plan struct {
	file      *config.File
	kinds     []*txn.Kind // sorted by name
	programs  map[string]task.Program
	endpoints map[string]participant.Endpoint
	topics    map[string]txn.Destination // where messages without a transaction go, by topic
	published []publishing.Topic
}

func (c Code) plan(file *config.File, asked participants, timing txn.Timing) (*plan, error) {
	p := &plan{file: file}
	var err error
	if p.kinds, p.programs, err = c.kinds(file); err != nil {
		return nil, err
	}
	if p.endpoints, err = asked.allEndpoints(file); err != nil {
		return nil, err
	}
	if err := timing.Validate(p.kinds); err != nil {
		return nil, err
	}
	if p.topics, err = c.topics(file); err != nil {
		return nil, err
	}
	if p.published, err = c.published(file); err != nil {
		return nil, err
	}
	return p, nil
}

// planFor returns the plan that a service with these settings runs. Behind a proxy, all kinds use the outbox.
func (s *settings) planFor(file *config.File, timing txn.Timing) (*plan, error) {
	p, err := s.code.plan(file, s.participants, timing)
	if err != nil || s.Proxy == "" {
		return p, err
	}
	for _, kind := range p.kinds {
		kind.Via, kind.Fallback = txn.ViaOutbox, txn.FallbackReject
	}
	for i := range p.published {
		p.published[i].Declared.Proxied = true
	}
	return p, nil
}

func (p *plan) routes(timing txn.Timing) routing.Config {
	return routing.Config{Topics: p.topics, Kinds: p.kinds, Published: destinations(p.published), Timing: timing}
}
