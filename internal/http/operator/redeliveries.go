package operator

import (
	"context"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	defaultRedeliveries = 1000 // messages per request
	maxReasonLength     = 500  // characters
	maxShownIDs         = 100  // ids in one answer
)

// Redeliver asks for one more attempt to deliver the parked message of one
// transaction, and sends delivered ones again if their broker has lost them.
func (h *Handlers) Redeliver(w http.ResponseWriter, r *http.Request) error {
	id, requestErr := h.Access.PathID(r)
	ownTenant := access.Of(r.Context()).OwnTenant()
	record := access.AuditRecord{Target: audit.Target(r)}

	var t *txn.Transaction
	err := h.Auditor.Run(w, r, record, http.StatusAccepted, func() (err error) {
		if requestErr != nil {
			return requestErr
		}

		// Answers 404 if the principal may not see the transaction.
		if ownTenant != "" || permit.IsRestricted(r.Context()) {
			if _, err := h.Access.Find(r.Context(), h.Transactions, id); err != nil {
				return err
			}
		}

		t, err = h.Transactions.Redeliver(r.Context(), id, access.Of(r.Context()).Who())
		if err != nil {
			return err
		}

		t, err = h.restore(r.Context(), t)
		return err
	})
	if err != nil {
		return err
	}

	reply.WriteTransaction(w, r, http.StatusAccepted, t)
	return nil
}

// restoreTimeout limits the time to look for all messages of one transaction, so
// that the answer comes before the server's deadline.
const restoreTimeout = 10 * time.Second

// verdictsByWeight has the verdicts of Reconciler.Restore. A transaction with
// several messages gets the last one that any of them has.
var verdictsByWeight = []txn.Verdict{
	"", txn.VerdictThere, txn.VerdictExpired, txn.VerdictResent, txn.VerdictUnchecked,
	txn.VerdictWithoutBody,
}

// restore sends the delivered messages of a transaction again if their brokers
// lack them. It returns the transaction as it is then, with the verdict.
func (h *Handlers) restore(ctx context.Context, t *txn.Transaction) (*txn.Transaction, error) {
	lookupCtx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()

	weight := 0
	changed := false
	for _, m := range append([]txn.Further{{ID: t.ID, Delivery: t.Delivery}}, t.Further...) {
		if m.Delivery != txn.DeliveryDelivered {
			continue
		}

		verdict := txn.VerdictUnchecked
		if h.Reconciler != nil && lookupCtx.Err() == nil {
			found, err := h.Reconciler.Restore(lookupCtx, m.ID, access.Of(ctx).Who())
			err = withErrorCode(err)
			if err == nil {
				verdict = found
			} else if lookupCtx.Err() == nil && txn.CodeOf(err) != txn.CodeBrokerUnavailable {
				return nil, err
			}
		}

		weight = max(weight, slices.Index(verdictsByWeight, verdict))
		changed = changed || verdict == txn.VerdictResent
	}

	if changed {
		var err error
		t, err = h.Transactions.Get(ctx, t.ID)
		if err != nil {
			return nil, err
		}
	}

	restored := *t
	restored.Verdict = verdictsByWeight[weight]
	return &restored, nil
}

// RedeliverMany asks for one more attempt to deliver many parked messages. In a
// dry run, it only counts them.
func (h *Handlers) RedeliverMany(w http.ResponseWriter, r *http.Request, data []byte) error {
	q, requestErr := decodeRedelivery(data)
	who := access.Of(r.Context())
	record := access.AuditRecord{Filter: auditedFilter(q), Reason: q.Reason}

	permit.Restrict(&q.Filter, who)
	q.By = who.Who()

	status := http.StatusAccepted
	if q.DryRun {
		status = http.StatusOK
	}

	var result txn.Redelivered
	err := h.Auditor.Run(w, r, record, status, func() (err error) {
		if requestErr != nil {
			return requestErr
		}
		result, err = h.Records.Redeliver(r.Context(), q)
		return err
	})
	if err != nil {
		return err
	}

	ids := make([]string, 0, maxShownIDs)
	for _, id := range result.IDs[:min(len(result.IDs), maxShownIDs)] {
		ids = append(ids, txn.ClientID(who.OwnTenant(), id))
	}

	return reply.WriteJSON(w, status, reply.TypeJSON, redeliveredJSON{
		DryRun: q.DryRun,
		Count:  len(result.IDs),
		More:   result.More,
		IDs:    ids,
	})
}

// auditedFilter returns the filter of the request, for the audit record.
func auditedFilter(q txn.Redelivery) []byte {
	request := redeliveryJSON{
		DryRun:        q.DryRun,
		Limit:         q.Limit,
		Kind:          q.Filter.Kind,
		Topic:         q.Filter.Topic,
		ShardKey:      q.Filter.ShardKey,
		CreatedAfter:  reply.Instant(q.Filter.CreatedAfter),
		CreatedBefore: reply.Instant(q.Filter.CreatedBefore),
	}

	filter, _ := json.Marshal(request, reply.Lenient) // cannot fail
	return filter
}

type redeliveryJSON struct {
	DryRun        bool          `json:"dry_run"`
	Limit         int           `json:"limit"`
	Kind          string        `json:"kind,omitzero"`
	Topic         string        `json:"topic,omitzero"`
	ShardKey      string        `json:"shard_key,omitzero"`
	CreatedAfter  reply.Instant `json:"created_after,omitzero"`
	CreatedBefore reply.Instant `json:"created_before,omitzero"`
}

// redeliveredJSON is the schema Redeliveries of openapi.yaml.
type redeliveredJSON struct {
	DryRun bool     `json:"dry_run"`
	Count  int      `json:"count"`
	More   bool     `json:"more"`
	IDs    []string `json:"ids"`
}

// decodeRedelivery returns the zero value with an error, so that the audit
// record has no part of an invalid request.
func decodeRedelivery(data []byte) (txn.Redelivery, error) {
	var d operationDecoder
	q := txn.Redelivery{Limit: defaultRedeliveries}
	err := d.Object(data, func(text []byte) error {
		switch name := string(text); name {
		case "kind", "topic", "shard_key", "created_after", "created_before":
			return d.Checked(func(value string) string { return input.SetFilter(&q.Filter, name, value) })
		case "state", "delivery":
			return d.Reject("is not possible here: " +
				"only committed transactions have parked messages, and these are pending")
		case "limit":
			return d.Count(&q.Limit, txn.MaxRedelivered,
				fmt.Sprintf("must be a whole number from 1 to %d", txn.MaxRedelivered))
		default:
			return d.readField(text)
		}
	}, d.complete)
	if err != nil {
		return txn.Redelivery{}, err
	}

	q.Reason = d.reason
	q.DryRun = *d.dryRun

	return q, nil
}
