package server

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/txsvc/txsvc/internal/delivery"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/txn"
)

// Dependencies are the servers that requests need. /readyz and txsvc doctor ask
// them in the same way.
type Dependencies struct {
	db         *postgres.DB
	mq         Messaging
	router     *routing.Router
	usesOutbox bool // some kinds work without half messages, or there are only topics
}

// NewDependencies returns the dependencies of the kinds.
func NewDependencies(db *postgres.DB, mq Messaging, router *routing.Router, kinds []*txn.Kind) Dependencies {
	usesOutbox := len(kinds) == 0 || slices.ContainsFunc(kinds, func(k *txn.Kind) bool {
		return k.Via == txn.ViaOutbox || k.Fallback == txn.FallbackOutbox
	})

	return Dependencies{db: db, mq: mq, router: router, usesOutbox: usesOutbox}
}

// Check checks all dependencies, the database first. If one of several brokers
// is away, the service is only degraded: selectors move or refuse the keys of
// its queues. A broker that stores no half messages also only degrades it, if
// some kinds work without them. retired names the brokers that operators have
// declared gone for good.
func (d Dependencies) Check(ctx context.Context, retired []string) []http.Check {
	checks, _ := d.check(ctx, retired)
	return checks
}

// check is Check, and also returns the brokers that it has left out.
func (d Dependencies) check(ctx context.Context, retired []string) (checks []http.Check, foreign []string) {
	standbys := make(chan []http.Check, 1)
	go func() { standbys <- d.checkStandbys(ctx) }() // in parallel, because it is slow while standbys are away

	db := http.Check{Name: "database", OK: true}
	if err := d.db.Check(ctx); err != nil {
		db.OK = false
		db.Detail = err.Error()
	}

	foreign = d.unusedBrokers(retired)
	if db.OK {
		foreign = d.withoutMessages(ctx, foreign)
	}

	brokers := slices.DeleteFunc(d.mq.Check(ctx, nil), func(c rocketmq.Check) bool {
		return IsAboutBroker(c.Name, foreign)
	})
	anyBrokerWorks := slices.ContainsFunc(brokers, func(c rocketmq.Check) bool { return c.Err == nil && isBroker(c) })

	checks = []http.Check{db}
	if s := <-standbys; db.OK {
		checks = append(checks, s...)
	}

	for _, c := range brokers {
		name, _ := strings.CutPrefix(c.Name, "broker:")
		if slices.Contains(retired, name) {
			checks = append(checks, degradingCheck(c.Name, c.Err != nil,
				"the broker answers, but was declared gone for good; "+
					"it gets no messages until you run txsvc route back "+name))
			continue
		}
		if c.Degrades {
			checks = append(checks, degradingCheck(c.Name, false, c.Detail))
			continue
		}

		hasAlternative := anyBrokerWorks || (c.Half && d.usesOutbox)
		checks = append(checks, NewCheck(c.Name, c.Err, c.Detail, isBroker(c) && hasAlternative))
	}

	for _, topic := range d.router.Topics() {
		h := d.router.Health(ctx, topic)
		checks = append(checks, NewCheck("topic:"+topic, h.Err, h.Detail, false))
		if h.Err == nil && h.Degraded {
			last := &checks[len(checks)-1]
			last.OK = false
			last.Degrades = true
		}
	}

	return checks, foreign
}

// checkStandbys returns a check of the synchronous standbys, if the database has any.
func (d Dependencies) checkStandbys(ctx context.Context) []http.Check {
	waits, err := d.db.AwaitDurable(ctx)
	switch {
	case postgres.Refuses(err):
		return []http.Check{{Name: "commits", Detail: "the database refuses the write that confirms commits"}}
	case err != nil:
		return []http.Check{{Name: "standbys", Detail: "no synchronous standby confirms commits"}}
	case waits:
		return []http.Check{{Name: "standbys", OK: true, Detail: "commits are confirmed"}}
	default:
		return nil
	}
}

func isBroker(c rocketmq.Check) bool { return strings.HasPrefix(c.Name, "broker") }

// NewCheck returns the result of one check. With degrades, an error only
// degrades the service.
func NewCheck(name string, err error, detail string, degrades bool) http.Check {
	check := http.Check{Name: name, OK: err == nil, Detail: detail, Degrades: err != nil && degrades}
	if message := txn.DetailOf(err); message != "" {
		check.Detail = message
	} else if err != nil {
		check.Detail = "does not answer"
	}

	return check
}

// readiness answers /readyz, from the dependencies and from the state of the process.
type readiness struct {
	Dependencies
	deliveries *delivery.Service
	sequences  *upkeep.Sequences
	authChecks []func() http.Check
	reload     *reloadFailure
	sql        *sqlCheck
}

// Ready implements http.Readiness.
func (r readiness) Ready(ctx context.Context) []http.Check {
	tables := make(chan []http.Check, 1)
	go func() { tables <- r.checkTables(ctx) }() // in parallel, because a silent broker can use up the time

	checks, foreign := r.check(ctx, r.router.RetiredBrokers())
	if s := <-tables; checks[0].OK { // otherwise the check of the database has the reason
		checks = append(checks, s...)
	}

	for _, check := range r.authChecks {
		checks = append(checks, check())
	}
	checks = append(checks, r.reload.check()...)
	checks = append(checks, r.sql.checks()...)

	for _, d := range r.deliveries.Degraded() {
		if !IsAboutBroker(d.Name, foreign) {
			checks = append(checks, http.Check{Name: d.Name, Detail: d.Detail, Degrades: true})
		}
	}

	hasFailure := slices.ContainsFunc(checks, func(c http.Check) bool { return !c.OK && !c.Degrades })
	if !hasFailure && r.deliveries.IsStarting() {
		checks = append(checks, http.Check{
			Name:   "starting",
			Detail: "the service has not checked a broker for a restart yet, so messages would wait",
		})
	}

	return checks
}

// checkTables returns the failed checks of the rows in the service's tables.
func (r readiness) checkTables(ctx context.Context) (checks []http.Check) {
	if !r.deliveries.IsDeclared(ctx) {
		checks = append(checks, http.Check{
			Name: "declared",
			Detail: "the database does not have all topics yet, so txsvc.publish refuses them; " +
				"the service declares them by itself",
		})
	}

	if !r.sequences.WereChecked() {
		checks = append(checks, http.Check{
			Name:   "sequences",
			Detail: "the service has not checked its sequences yet, so ordered messages could overtake each other",
		})
	}

	if r.db.IsPublishBroken(ctx) {
		checks = append(checks, degradingCheck("publish", false,
			"txsvc.publish fails, because its functions have different owners: run txsvc migrate up as an administrator"))
	}

	if found := DescribeParked(ctx, r.db); found != "" {
		checks = append(checks, degradingCheck("parked", false, found))
	}

	return checks
}

// DescribeParked returns a sentence about the parked messages. It is empty if
// there are none, or the query fails.
func DescribeParked(ctx context.Context, db *postgres.DB) string {
	const prefix = "committed messages are parked until an operator asks for a redelivery: "
	switch n, _ := rows.CountParked(ctx, db); n {
	case 0:
		return ""
	case rows.ParkedLimit:
		return prefix + strconv.Itoa(n) + " or more"
	default:
		return prefix + strconv.Itoa(n)
	}
}

// maxLoggedChecks keeps one fault from causing a line for each topic.
const maxLoggedChecks = 20

// logFailedChecks logs the first failed checks of /readyz at the start.
func (r readiness) logFailedChecks(ctx context.Context, log *slog.Logger) {
	failed := 0
	for _, c := range r.Ready(ctx) {
		if c.OK {
			continue
		}

		failed++
		if failed <= maxLoggedChecks {
			log.WarnContext(ctx, "not ready yet", "dependency", c.Name, "detail", c.Detail)
		}
	}

	if failed > maxLoggedChecks {
		log.WarnContext(ctx, "further checks fail; /readyz lists them", "checks", failed-maxLoggedChecks)
	}
}
