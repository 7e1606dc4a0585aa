package server

import (
	"slices"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/postgres/letters"
)

// newDeadLetters returns the generation's service for dead letters.
func (g *generation) newDeadLetters() *deadletters.Service {
	brokers, _ := g.connection.Messaging.(deadletters.Brokers) // nil behind a proxy
	service := deadletters.New(brokers, letters.New(g.store.DB), TopicNames(g.plan.File), g.timing)
	service.IsForeign = g.survey.IsForeign
	service.IsListed = g.survey.IsListed
	service.IsForeignBroker = g.survey.IsForeignBroker
	service.IsRetired = func(broker string) bool { return slices.Contains(g.router.RetiredBrokers(), broker) }

	return service
}
