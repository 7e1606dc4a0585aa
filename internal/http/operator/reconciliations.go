package operator

import (
	"context"
	"errors"
	"net/http"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// Reconciler compares delivered rows with the brokers' queues;
// repair.Reconciler implements it.
type Reconciler interface {
	// Reconcile calls found for each message that is not in its queue once, and
	// progress with the counts so far.
	Reconcile(
		ctx context.Context, q txn.Reconciliation, found func(txn.Finding), progress func(txn.Reconciled),
	) (txn.Reconciled, error)
	// Restore makes one delivered message pending again if its broker lacks it.
	// by is the name of the principal who asks.
	Restore(ctx context.Context, id, by string) (txn.Verdict, error)
}

// Losses has the losses of brokers.
type Losses interface {
	// Losses returns the recent losses of brokers, newest first.
	Losses(ctx context.Context) ([]txn.Loss, error)
}

// maxReconciliations limits the comparisons that run at once, because each
// reads whole queues. Repairs have the same limit of their own, so that keys
// that only read cannot keep an operator out.
const maxReconciliations = 2

var (
	errProxied = txn.Errorf(txn.CodeConflict, "the service is behind a proxy (TXSVC_PROXY), "+
		"which does not let it read the queues: it cannot compare them with its rows")

	errBusy = &txn.Error{
		Code:       txn.CodeOverloaded,
		Detail:     "this instance has reached its limit of concurrent reconciliations; nothing was changed",
		RetryAfter: txn.RetryAfter,
	}

	// errInterrupted does not promise that nothing was changed, because a
	// repair may have made messages pending already.
	errInterrupted = &txn.Error{
		Code: txn.CodeOverloaded,
		Detail: "the reconciliation was interrupted, " +
			"because this instance is stopping or has reloaded its kinds; repeat it",
		RetryAfter: txn.RetrySoon,
	}
)

// Reconcile compares the rows that the principal may see with the queues, and
// answers with lines of JSON while it runs.
func (h *Handlers) Reconcile(w http.ResponseWriter, r *http.Request, data []byte) error {
	q, requestErr := decodeReconciliation(data)
	who := access.Of(r.Context())
	audited := q.Repair

	switch {
	case q.Repair && !who.May(access.ScopeOperate):
		err := permit.MissingScope(access.ScopeOperate)
		h.Auditor.RecordRefusal(w, r, err)
		return err
	case !q.Repair && requestErr == nil && !who.May(access.ScopeRead):
		return permit.MissingScope(access.ScopeRead)
	case requestErr != nil: // the audit record has no part of an invalid request
		q = txn.Reconciliation{}
	}

	var visible txn.Filter
	permit.Restrict(&visible, who)
	q.Tenant = visible.Tenant
	q.Kinds = visible.Kinds
	q.Topics = visible.Topics
	q.By = who.Who()

	stream := h.openStream(w, r)
	defer stream.close()

	var result []byte
	run := func() (err error) {
		if requestErr != nil {
			return requestErr
		}
		result, err = h.runReconciliation(stream, q)
		return err
	}

	var err error
	if audited {
		err = h.Auditor.Run(w, r, ReconciliationRecord(&q), http.StatusOK, run)
	} else {
		err = run()
	}
	if err != nil {
		return stream.fail(err)
	}

	stream.send(result)
	return nil
}

// runReconciliation runs a reconciliation if there is room for it, and returns
// the line of its result.
func (h *Handlers) runReconciliation(stream *lineStream, q txn.Reconciliation) ([]byte, error) {
	if h.Reconciler == nil {
		return nil, errProxied
	}

	slots := h.comparisons
	if q.Repair {
		slots = h.repairs
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	default:
		return nil, errBusy
	}

	result, err := ReconcileInLines(stream.ctx, h.Reconciler, q, stream.send)
	if err != nil && stream.ctx.Err() != nil {
		return nil, errInterrupted
	}

	return result, withErrorCode(err)
}

// withErrorCode gives a code to an error of the Reconciler. It blames the database
// for every error that does not come from a broker.
func withErrorCode(err error) error {
	err = txn.ToClientError(err, "the queues could not be read")
	if _, coded := errors.AsType[*txn.Error](err); coded || err == nil {
		return err
	}

	return txn.DatabaseUnavailable(err, "the database did not answer")
}

// decodeReconciliation reads a request. With an error, only Repair of the
// result is meaningful.
func decodeReconciliation(data []byte) (txn.Reconciliation, error) {
	var d operationDecoder
	var q txn.Reconciliation
	var f txn.Filter

	err := d.Object(data, func(text []byte) error {
		switch string(text) {
		case "since":
			return d.Checked(func(value string) string { return input.SetTime(&q.Since, value) })
		case "until":
			return d.Checked(func(value string) string { return input.SetTime(&q.Until, value) })
		case "topic":
			return d.Checked(func(value string) string { return input.SetFilter(&f, "topic", value) })
		case "repair":
			return d.Bool(&q.Repair)
		case "reason":
			return d.readField(text)
		default:
			return d.RejectUnknown()
		}
	}, func() {
		switch {
		case q.Since.IsZero():
			d.AddError("/since", "is required")
		case !q.Until.IsZero() && q.Until.Before(q.Since):
			d.AddError("/until", "must not be before since")
		case q.Repair && d.reason == "":
			d.AddError("/reason", "is required for a repair")
		}
	})

	q.Topic = f.Topic
	q.Reason = audit.Sanitize(d.reason)

	return q, err
}

// lossJSON is the schema Loss of openapi.yaml.
type lossJSON struct {
	Broker      string           `json:"broker"`
	State       txn.LossState    `json:"state"`
	Cause       txn.LossState    `json:"cause,omitzero"`
	NoticedAt   reply.Instant    `json:"noticed_at"`
	From        reply.Instant    `json:"from"`
	Until       reply.Instant    `json:"until"`
	Missing     int64            `json:"missing"`
	WithoutBody int64            `json:"without_body"`
	EmptyStore  bool             `json:"empty_store"`
	Groups      []groupAheadJSON `json:"groups"`
	Rewound     []groupAheadJSON `json:"rewound,omitempty"`
	Unreadable  []string         `json:"unreadable,omitempty"`
}

// encodeLossState keeps the field state to its four values, because generated
// clients refuse others.
func encodeLossState(stored txn.LossState) (state, cause txn.LossState) {
	switch stored {
	case txn.LossGroupsAhead:
		return txn.LossWaiting, stored
	case txn.LossUnchecked:
		return txn.LossRepairing, stored
	default:
		return stored, ""
	}
}

type lossesJSON struct {
	Items []lossJSON `json:"items"`
}

// ListLosses answers with the recent losses of brokers. Like /readyz and the
// metrics, they are about the messages of all tenants.
func (h *Handlers) ListLosses(w http.ResponseWriter, r *http.Request) error {
	losses, err := h.Losses.Losses(r.Context())
	if err != nil {
		return withErrorCode(err)
	}

	who := access.Of(r.Context())
	var answer lossesJSON
	for _, l := range losses {
		var unreadable []string
		for _, q := range l.Unreadable {
			if q.Topic == "" || who.MayTopic(q.Topic) {
				unreadable = append(unreadable, q.String())
			}
		}

		state, cause := encodeLossState(l.State)
		answer.Items = append(answer.Items, lossJSON{
			Broker:      l.Broker,
			State:       state,
			Cause:       cause,
			NoticedAt:   reply.Instant(l.NoticedAt),
			From:        reply.Instant(l.From),
			Until:       reply.Instant(l.Until),
			Missing:     l.Missing,
			WithoutBody: l.WithoutBody,
			EmptyStore:  l.EmptyStore,
			Groups:      encodeGroups(who, l.Groups),
			Rewound:     encodeGroups(who, l.Rewound),
			Unreadable:  unreadable,
		})
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}
