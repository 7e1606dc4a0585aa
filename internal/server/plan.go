package server

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/participant"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/txn"
)

// Plan has the checked contents of a configuration file, ready for a service.
type Plan struct {
	File      *config.File
	Kinds     []*txn.Kind // sorted by name
	Programs  map[string]task.Program
	endpoints map[string]participant.Endpoint
	topics    map[string]txn.Destination // where messages without a transaction go, by topic
	published []publisher.Topic
}

// Plan checks a configuration file, and returns its contents.
func (c Code) Plan(file *config.File, participants Participants, timing txn.Timing) (*Plan, error) {
	p, err := c.PlanWithoutParticipants(file, timing)
	if err != nil {
		return nil, err
	}

	p.endpoints, err = participants.RequireEndpoints(file)
	if err != nil {
		return nil, err
	}

	return p, nil
}

// PlanWithoutParticipants is the part of Plan that depends only on the file,
// and not on the machine's secrets. Each reason for which a service refuses a
// file belongs here, because check-config must find it, too.
func (c Code) PlanWithoutParticipants(file *config.File, timing txn.Timing) (*Plan, error) {
	p := &Plan{File: file}

	var err error
	p.Kinds, p.Programs, err = c.Kinds(file)
	if err != nil {
		return nil, err
	}
	if err := timing.Validate(p.Kinds); err != nil {
		return nil, err
	}

	p.topics, err = c.Topics(file)
	if err != nil {
		return nil, err
	}

	p.published, err = c.publishTopics(file)
	if err != nil {
		return nil, err
	}

	if err := http.CheckKinds(p.Kinds); err != nil {
		if pathErr, ok := errors.AsType[*http.PathError](err); ok {
			return nil, file.ErrorAt(file.Kinds[pathErr.Kind.Name].PathPlace,
				pathErr.Kind.Path+" "+pathErr.Reason.Error())
		}
		return nil, err
	}

	return p, nil
}

// planFor returns the plan that a service with these settings runs. Behind a
// proxy, all kinds use the outbox.
func (s *Settings) planFor(file *config.File, timing txn.Timing) (*Plan, error) {
	p, err := s.Code.Plan(file, s.Participants, timing)
	if err != nil || s.Proxy == "" {
		return p, err
	}

	for _, kind := range p.Kinds {
		kind.Via = txn.ViaOutbox
		kind.Fallback = txn.FallbackReject
	}
	for i := range p.published {
		p.published[i].Declared.Proxied = true
	}

	return p, nil
}

// Routes returns the settings of the router.
func (p *Plan) Routes(timing txn.Timing) routing.Config {
	return routing.Config{Topics: p.topics, Kinds: p.Kinds, Published: destinations(p.published), Timing: timing}
}

// Bodies says which rows keep their bodies.
func (p *Plan) Bodies() (b txn.Bodies) {
	for _, kind := range p.Kinds {
		if kind.RetainBody {
			b.KeptKinds = append(b.KeptKinds, kind.Name)
		}
		if kind.Body == txn.BodyResult {
			b.ResultKinds = append(b.ResultKinds, kind.Name)
		}
	}

	for name, topic := range p.File.Topics {
		if topic.KeepBody {
			b.KeptTopics = append(b.KeptTopics, name)
		}
	}

	return b
}

// repairConfig returns the settings for comparisons of rows with queues.
func (p *Plan) repairConfig(retention time.Duration) repair.Config {
	c := repair.Config{Topics: slices.Sorted(maps.Keys(p.File.Topics)), Retention: retention}
	for name, topic := range p.File.Topics {
		if topic.NoRewind {
			c.NoRewind = append(c.NoRewind, name)
		}
	}

	return c
}

// publishedNames returns the names of the topics to which messages can be published.
func (p *Plan) publishedNames() []string {
	names := make([]string, len(p.published))
	for i, t := range p.published {
		names[i] = t.Declared.Name
	}

	return names
}
