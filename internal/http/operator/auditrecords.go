package operator

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// auditRecordJSON is the schema AuditRecord of openapi.yaml.
type auditRecordJSON struct {
	ID        string         `json:"id"`
	At        reply.Instant  `json:"at"`
	RequestID string         `json:"request_id"`
	Principal reply.Optional `json:"principal"`
	Tenant    reply.Optional `json:"tenant"`
	Remote    string         `json:"remote"`
	Action    string         `json:"action"`
	Target    reply.Optional `json:"target"`
	Filter    jsontext.Value `json:"filter"`
	Reason    reply.Optional `json:"reason"`
	Outcome   access.Outcome `json:"outcome"`
	Status    *int           `json:"status"`
}

type auditRecordsJSON struct {
	Items      []auditRecordJSON `json:"items"`
	NextCursor reply.Optional    `json:"next_cursor"`
}

const (
	defaultAuditLimit = 50
	maxAuditLimit     = 200
)

// ListAudit answers with the audit records, newest first. A principal with a
// tenant sees the records of this tenant. A principal that is limited to kinds
// or topics sees none, because the records name transactions of all kinds.
func (h *Handlers) ListAudit(w http.ResponseWriter, r *http.Request) error {
	if permit.IsRestricted(r.Context()) {
		return txn.Errorf(txn.CodeForbidden, "audit records cover all kinds and topics, "+
			"so they need a key that may use all of them")
	}

	before, limit, err := parseAuditQuery(r.URL.RawQuery)
	if err != nil {
		return err
	}

	records, err := h.Audit.List(r.Context(), before, access.Of(r.Context()).OwnTenant(), limit+1)
	if err != nil {
		return txn.DatabaseUnavailable(err, "the database did not answer")
	}

	answer := auditRecordsJSON{Items: make([]auditRecordJSON, 0, len(records))}
	if len(records) > limit {
		records = records[:limit]
		answer.NextCursor = reply.Optional(auditCursor(records[limit-1].ID))
	}

	for _, record := range records {
		item := auditRecordJSON{
			ID:        strconv.FormatInt(record.ID, 10),
			At:        reply.Instant(record.At),
			RequestID: record.RequestID,
			Principal: reply.Optional(record.Principal),
			Tenant:    reply.Optional(record.Tenant),
			Remote:    record.Remote,
			Action:    record.Action,
			Target:    reply.Optional(record.Target),
			Filter:    record.Filter,
			Reason:    reply.Optional(record.Reason),
			Outcome:   record.Outcome,
		}

		if record.Filter == nil {
			item.Filter = jsontext.Value("null")
		}
		if record.Status != 0 {
			item.Status = new(record.Status)
		}

		answer.Items = append(answer.Items, item)
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

// parseAuditQuery reads the query parameters of ListAudit.
func parseAuditQuery(query string) (before int64, limit int, err error) {
	limit = defaultAuditLimit
	values, err := url.ParseQuery(query)
	if err != nil {
		return 0, 0, txn.Invalid(txn.FieldError{Message: "the query of the URL is not valid"})
	}

	var fieldErrors []txn.FieldError
	add := func(name, message string) {
		fieldErrors = append(fieldErrors, txn.FieldError{Pointer: "/" + name, Message: message})
	}

	for name, given := range values {
		switch {
		case name != "limit" && name != "cursor":
			pointer := jsontext.Pointer("").AppendToken(name)
			add(string(pointer[1:]), "is not a parameter of this request")
		case len(given) > 1:
			add(name, "is given more than once")
		case name == "limit":
			limit, err = strconv.Atoi(given[0])
			if err != nil || limit < 1 || limit > maxAuditLimit {
				add(name, fmt.Sprintf("must be a number from 1 to %d", maxAuditLimit))
			}
		default:
			before, err = parseAuditCursor(given[0])
			if err != nil {
				add(name, "is not a cursor that this list has given out")
			}
		}
	}

	if len(fieldErrors) > 0 {
		slices.SortFunc(fieldErrors, func(a, b txn.FieldError) int { return strings.Compare(a.Pointer, b.Pointer) })
		return 0, 0, txn.Invalid(fieldErrors...)
	}

	return before, limit, nil
}

const cursorPrefix = "audit:"

// auditCursor returns a cursor that names the last record of a page. It is not
// signed, because it gives access to nothing but this list.
func auditCursor(id int64) string {
	return base64.RawURLEncoding.EncodeToString([]byte(cursorPrefix + strconv.FormatInt(id, 10)))
}

func parseAuditCursor(cursor string) (int64, error) {
	raw, err := base64.RawURLEncoding.Strict().DecodeString(cursor)
	if err != nil {
		return 0, err
	}

	id, err := strconv.ParseInt(strings.TrimPrefix(string(raw), cursorPrefix), 10, 64)
	if err != nil || id < 1 || auditCursor(id) != cursor {
		return 0, errors.New("no cursor")
	}

	return id, nil
}
