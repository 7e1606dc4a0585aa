package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Check is the state of one dependency.
type Check struct {
	Name   string
	Err    error
	Detail string
	Half   bool // Err only means that the broker stores no half messages; it still answers
	// Degrades means that requests still work despite a problem, which Detail
	// describes. Err is then nil.
	Degrades bool
}

// checkNameservers checks whether all name servers answer and know the same brokers.
func (c *Client) checkNameservers(status *remoting.Status) Check {
	check := Check{Name: "nameserver", Err: errors.Join(c.Misconfigured(), status.NameserverErr)}

	var problems []string
	for _, addr := range status.Silent {
		problems = append(problems, addr+" does not answer, so brokers that only this name server knows are missing")
	}
	if c.areForeign(status.Disputed) {
		status.Disagreement = nil
	}
	problems = append(problems, status.Disagreement...)

	if len(problems) > 0 && check.Err == nil {
		check.Degrades = true
		check.Detail = strings.Join(problems, "; ")
		if len(status.Disagreement) > 0 {
			check.Detail += "; the service uses everything that any name server lists, " +
				"so consumers may miss messages (are the brokers' namesrvAddr complete?)"
		}
	}

	return check
}

// NameserversDisagree reports whether name servers know different brokers or
// topics, or only some of them answer.
func (c *Client) NameserversDisagree() bool {
	status := c.remote.Status()
	return c.checkNameservers(&status).Degrades
}

// Check checks the name servers, the brokers and the topics.
func (c *Client) Check(ctx context.Context, topics []string) []Check {
	status := c.remote.Status()
	checks := []Check{c.checkNameservers(&status)}

	for _, b := range status.Brokers {
		check := Check{Name: "broker:" + b.Name, Err: linkError(b.Err)}
		if !b.Ready() && check.Err == nil {
			check.Err = fmt.Errorf("no heartbeat was answered yet")
		}
		if outage, ok := c.health.Outage(b.Name); ok && check.Err == nil {
			check.Err = outageError(b.Name, outage)
			check.Half = true
		}
		checks = append(checks, check)
	}
	if len(status.Brokers) == 0 {
		checks = append(checks, Check{Name: "broker", Err: fmt.Errorf("the name server knows no master broker")})
	}

	checks = append(checks, c.rightsChecks()...)

	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		check := Check{Name: "topic:" + topic}
		queues, err := c.Queues(ctx, topic)
		if err != nil {
			check.Err = err
		} else {
			check.Detail = fmt.Sprintf("%d queues", len(queues))
		}
		checks = append(checks, check)
	}

	return checks
}

// linkError returns the error for a failed heartbeat. If the broker answered,
// the error says why it refused.
func linkError(err error) error {
	answer, ok := errors.AsType[*remoting.BrokerError](err)
	switch {
	case !ok:
		return err
	case remoting.IsUnauthenticated(err):
		return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonSettings, Detail: textSignature, Cause: err}
	default:
		return &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonSettings,
			Detail:  "the broker refuses heartbeats: " + describeAnswer(answer),
			Cause:   err,
		}
	}
}

// Misconfigured returns an error if one of the configured name servers is
// another kind of server. The service must then accept no request: a proxy, for
// example, reports success for END_TRANSACTION without executing it, and the
// message would be lost.
func (c *Client) Misconfigured() error {
	strangers := c.remote.Strangers()
	if len(strangers) == 0 {
		return nil
	}

	s := strangers[0]
	description := "is another server, for example a broker"
	if errors.Is(s.Err, remoting.ErrProxy) {
		description = "is a RocketMQ proxy, which does not commit or roll back half messages"
	}

	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonSettings,
		Cause:   fmt.Errorf("%s: %w", s.Addr, s.Err),
		Detail: fmt.Sprintf("entry %d of the configured name servers %s: name RocketMQ's name servers instead",
			s.Position, description),
	}
}
