package api

import (
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/cursor"
)

// Cursors makes and reads the cursors of lists; cursor.Sealer implements it. A
// cursor is valid only for the request that it was made for.
type Cursors interface {
	Seal(ctx context.Context, request string, at cursor.Position) (string, error)
	// Open returns an error of package cursor if the cursor is not valid.
	Open(ctx context.Context, request, text string) (cursor.Position, error)
}

// The default and the largest number of transactions in a page.
const (
	defaultLimit = 50
	maxLimit     = 200
)

// listRequest is the query of a request for a page.
type listRequest struct {
	filter    txn.Filter
	limit     int
	cursor    string
	hasCursor bool // the query has a cursor, even if it is empty
}

// ListTransactions answers with a page of transactions, newest first.
func (h *Handlers) ListTransactions(w http.ResponseWriter, r *http.Request) error {
	q, err := readListRequest(r.URL.RawQuery)
	if err != nil {
		return err
	}
	permit.Restrict(&q.filter, access.Of(r.Context()))

	request := q.cursorScope()
	var after *txn.Position
	if q.hasCursor {
		at, err := h.Cursors.Open(r.Context(), request, q.cursor)
		if errors.Is(err, cursor.ErrForeign) || errors.Is(err, cursor.ErrOtherRequest) {
			return txn.Invalid(txn.FieldError{Pointer: "/cursor", Message: err.Error()})
		}
		if err != nil {
			return cursorsUnavailable(err)
		}
		after = &txn.Position{CreatedAt: at.At, ID: at.ID}
	}

	page, err := h.Records.List(r.Context(), q.filter, q.limit, after)
	if err != nil {
		return err
	}

	next := ""
	if page.Next != nil {
		position := cursor.Position{At: page.Next.CreatedAt, ID: page.Next.ID}
		next, err = h.Cursors.Seal(r.Context(), request, position)
		if err != nil {
			return cursorsUnavailable(err)
		}
	}

	furtherMessages := 0
	for _, t := range page.Items {
		t.Tenant = h.Access.TenantOf(t)
		furtherMessages += len(t.Further)
	}

	share := h.Bodies.ShareOf(r)
	defer share.Free()
	if err := reserve(share, furtherMessages*furtherMessageSize); err != nil {
		return err
	}

	writePage(w, access.Of(r.Context()), page, next)
	return nil
}

func cursorsUnavailable(err error) error {
	return txn.DatabaseUnavailable(err, "the database did not answer")
}

// cursorScope encodes the filter and the tenant as a text. A cursor is valid only for
// requests with the same text.
func (q *listRequest) cursorScope() string {
	f := &q.filter
	tenant := "everybody's" // no tenant can have this name
	if f.Tenant != nil {
		tenant = *f.Tenant
	}

	fields := []string{
		"transactions", tenant, f.Kind, string(f.State), string(f.Delivery), f.Topic, f.ShardKey,
		f.CreatedAfter.UTC().Format(time.RFC3339Nano), f.CreatedBefore.UTC().Format(time.RFC3339Nano),
	}
	if f.Parked != nil {
		fields = append(fields, strconv.FormatBool(*f.Parked))
	}
	if f.Scheduled != nil {
		fields = append(fields, "scheduled="+strconv.FormatBool(*f.Scheduled))
	}
	if f.Key != "" {
		fields = append(fields, "key="+f.Key)
	}
	if f.ByTime {
		fields = append(fields, "by time")
	}

	return fmt.Sprintf("%q", fields)
}

// readListRequest reads the query of a list of transactions.
func readListRequest(query string) (listRequest, error) {
	q := listRequest{limit: defaultLimit}
	err := readQuery(query, q.set)

	return q, err
}

// readQuery calls set for each parameter. It refuses everything that set does not
// understand, because the client would otherwise get another list than it asked for.
// Errors are *txn.Error with CodeInvalidRequest, and name the parameter by a pointer
// such as /limit.
func readQuery(query string, set func(name, value string) (mistake string)) error {
	values, err := url.ParseQuery(query)
	if err != nil {
		return txn.Invalid(txn.FieldError{Message: "the query cannot be read: " + err.Error()})
	}

	var fieldErrors []txn.FieldError
	for _, name := range slices.Sorted(maps.Keys(values)) {
		message := ""
		if len(values[name]) > 1 {
			message = "is given more than once"
		} else {
			message = set(name, values[name][0])
		}
		if message != "" {
			fieldErrors = append(fieldErrors, txn.FieldError{
				Pointer: string(jsontext.Pointer("").AppendToken(name)),
				Message: message,
			})
		}
	}

	if len(fieldErrors) > 0 {
		return txn.Invalid(fieldErrors...)
	}

	return nil
}

// set sets a parameter. It returns what is wrong with the value, or "".
func (q *listRequest) set(name, value string) (mistake string) {
	switch {
	case slices.Contains(input.FilterFields, name):
		return input.SetFilter(&q.filter, name, value)
	case name == "order":
		q.filter.ByTime = value == "deliver_at"
		if !q.filter.ByTime && value != "created_at" {
			return "must be one of created_at, deliver_at"
		}
		return ""
	case name == "cursor":
		q.cursor = value
		q.hasCursor = true
		return ""
	case name == "limit":
		n, err := strconv.Atoi(value)
		inRange := n >= 1 && n <= maxLimit
		if err != nil || strconv.Itoa(n) != value || !inRange {
			return fmt.Sprintf("must be a whole number from 1 to %d", maxLimit)
		}
		q.limit = n
		return ""
	default:
		known := strings.Join(input.FilterFields, ", ") + ", order, limit, cursor"
		return "is not a parameter of this request; these are: " + known
	}
}

func writePage(w http.ResponseWriter, who *access.Principal, page txn.Page, next string) {
	size := len(`{"items":[],"next_cursor":null}`) + len(next)
	for _, t := range page.Items {
		size += reply.UsualSize(t) + len(",")
	}

	b := append(make([]byte, 0, size), `{"items":[`...)
	for i, t := range page.Items {
		if i > 0 {
			b = append(b, ',')
		}
		b = reply.AppendTransaction(b, who, t)
	}
	b = reply.AppendOptional(append(b, `],"next_cursor":`...), next)
	if n := page.Remaining; n != nil {
		b = fmt.Appendf(b, `,"remaining":{"count":%d,"exact":%t}`, n.Items, n.IsExact)
	}
	b = append(b, '}')

	reply.Write(w, http.StatusOK, reply.TypeJSON, b)
}
