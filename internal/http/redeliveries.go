package http

import (
	"fmt"
	"math"
	"net/http"
	"strconv"
	"unicode/utf8"

	"github.com/go-json-experiment/json"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/strictjson"
)

const (
	maxRedeliveries = 1000 // messages per request
	maxReasonLength = 500  // characters
	maxShownIDs     = 100  // ids in one answer
)

// operatorHandlers answer the requests that need the scope operate.
type operatorHandlers struct {
	*Config
	auditor *auditor
}

// redeliver asks for one more attempt to deliver the parked message of one transaction.
func (h *operatorHandlers) redeliver(w http.ResponseWriter, r *http.Request) error {
	id, wrong := h.Access.pathID(r)
	own := access.Of(r.Context()).OwnTenant()
	var t *txn.Transaction
	err := h.auditor.run(w, r, access.AuditRecord{Target: target(r)}, http.StatusAccepted, func() (err error) {
		if wrong != nil {
			return wrong
		}
		if own != "" || restricted(r.Context()) { // answers 404 if the principal may not see the transaction
			if _, err := h.find(r.Context(), id); err != nil {
				return err
			}
		}
		t, err = h.Transactions.Redeliver(r.Context(), id, access.Of(r.Context()).Who())
		return err
	})
	if err != nil {
		return err
	}
	writeTransaction(w, http.StatusAccepted, t)
	return nil
}

// redeliverMany asks for one more attempt to deliver many parked messages. In a dry run, it only counts them.
func (h *operatorHandlers) redeliverMany(w http.ResponseWriter, r *http.Request, data []byte) error {
	q, wrong := decodeRedelivery(data)
	who := access.Of(r.Context())
	d := access.AuditRecord{Filter: auditedFilter(q), Reason: q.Reason}
	restrict(&q.Filter, who)
	q.By = who.Who()
	status := http.StatusAccepted
	if q.DryRun {
		status = http.StatusOK
	}
	var done txn.Redelivered
	err := h.auditor.run(w, r, d, status, func() (err error) {
		if wrong != nil {
			return wrong
		}
		done, err = h.Records.Redeliver(r.Context(), q)
		return err
	})
	if err != nil {
		return err
	}
	ids := make([]string, 0, maxShownIDs)
	for _, id := range done.IDs[:min(len(done.IDs), maxShownIDs)] {
		ids = append(ids, txn.ClientID(who.OwnTenant(), id))
	}
	return writeJSON(w, status, typeJSON, redeliveredJSON{DryRun: q.DryRun, Count: len(done.IDs), More: done.More, IDs: ids})
}

// auditedFilter returns the filter of the request, for the audit record.
func auditedFilter(q txn.Redelivery) []byte {
	f := &q.Filter
	filter, _ := json.Marshal(redeliveryJSON{q.DryRun, q.Limit, f.Kind, f.Topic, f.ShardKey, instant(f.CreatedAfter), instant(f.CreatedBefore)}, lenient) // cannot fail
	return filter
}

type redeliveryJSON struct {
	DryRun        bool    `json:"dry_run"`
	Limit         int     `json:"limit"`
	Kind          string  `json:"kind,omitzero"`
	Topic         string  `json:"topic,omitzero"`
	ShardKey      string  `json:"shard_key,omitzero"`
	CreatedAfter  instant `json:"created_after,omitzero"`
	CreatedBefore instant `json:"created_before,omitzero"`
}

// redeliveredJSON is the schema Redeliveries of openapi.yaml.
type redeliveredJSON struct {
	DryRun bool     `json:"dry_run"`
	Count  int      `json:"count"`
	More   bool     `json:"more"`
	IDs    []string `json:"ids"`
}

// redeliveryDecoder reads the body of a request to redeliver many messages. It is as strict as decoder.
type redeliveryDecoder struct {
	decoder
	q     txn.Redelivery
	given map[string]bool
}

func decodeRedelivery(data []byte) (txn.Redelivery, error) {
	return decodeOperation(data, (*redeliveryDecoder).redeliveryField)
}

// decodeOperation reads the body of an operator's request. All of them have a reason and a flag for a dry run; field reads
// one member.
func decodeOperation(data []byte, field func(*redeliveryDecoder) error) (txn.Redelivery, error) {
	reader := strictjson.Open(data)
	defer reader.Close()
	d := &redeliveryDecoder{decoder: decoder{json: reader}, q: txn.Redelivery{Limit: maxRedeliveries}, given: make(map[string]bool)}
	if err := d.object(func() error { return field(d) }); err != nil {
		d.syntax(err)
	}
	d.require("dry_run", "reason")
	if len(d.wrong) > 0 {
		return txn.Redelivery{}, txn.Invalid(d.wrong...)
	}
	return d.q, nil
}

// require adds an error for the first missing field, unless there are other errors.
func (d *redeliveryDecoder) require(names ...string) {
	for _, name := range names {
		if len(d.wrong) == 0 && !d.given[name] {
			d.add("/"+name, "is required")
		}
	}
}

func (d *redeliveryDecoder) redeliveryField() error {
	text, err := d.json.Name()
	if err != nil {
		return err
	}
	name := string(text)
	d.given[name] = true
	switch name {
	case "kind", "topic", "shard_key", "created_after", "created_before":
		return d.checked(func(value string) string { return setFilter(&d.q.Filter, name, value) })
	case "state", "delivery":
		return d.skip("is not possible here: only committed transactions have parked messages, and these are pending")
	case "reason":
		return d.reason()
	case "dry_run":
		return d.dryRun()
	case "limit":
		return d.limit()
	default:
		d.addHere("is not a field of this request")
		return d.json.Skip()
	}
}

// checked reads a string and passes it to set. If set returns a message, that message becomes a field error.
func (d *redeliveryDecoder) checked(set func(value string) (wrong string)) error {
	var value string
	wrong := len(d.wrong)
	if err := d.string(&value); err != nil || len(d.wrong) > wrong {
		return err
	}
	if message := set(value); message != "" {
		d.addHere("%s", message)
	}
	return nil
}

func (d *redeliveryDecoder) reason() error {
	return d.checked(func(value string) string {
		d.q.Reason = value
		if n := utf8.RuneCountInString(value); n == 0 || n > maxReasonLength {
			return fmt.Sprintf("must have 1 to %d characters", maxReasonLength)
		}
		return ""
	})
}

func (d *redeliveryDecoder) dryRun() error {
	raw, err := d.json.Raw()
	if err != nil {
		return err
	}
	if d.q.DryRun = string(raw) == "true"; !d.q.DryRun && string(raw) != "false" {
		d.addHere("must be true or false")
	}
	return nil
}

func (d *redeliveryDecoder) limit() error {
	raw, err := d.json.Raw()
	if err != nil {
		return err
	}
	n, err := strconv.ParseFloat(string(raw), 64) // JSON Schema and JavaScript treat 3.0 as an integer
	if err != nil || n != math.Trunc(n) || n < 1 || n > maxRedeliveries {
		d.addHere("must be a whole number from 1 to %d", maxRedeliveries)
		return nil //nolint:nilerr // addHere has reported it as a field error
	}
	d.q.Limit = int(n)
	return nil
}
