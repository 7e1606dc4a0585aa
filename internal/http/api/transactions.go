package api

import (
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Submit answers a POST of a transaction. pathKind is the kind whose path was used;
// if it is empty, the body names the kind.
func (h *Handlers) Submit(pathKind string) reply.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		share := h.Bodies.ShareOf(r)
		defer share.Free()

		request, fromHeader, err := h.readRequest(w, r, share, pathKind != "")
		if pathKind != "" {
			request.Kind = pathKind
		}

		var refusal error
		if pathKind != "" || err == nil {
			refusal = h.Kinds.Allow(r.Context(), request.Kind)
		}
		if err != nil {
			return refusalOfUnread(err, refusal)
		}
		if refusal == nil {
			refusal = h.Access.CheckID(r.Context(), request.ID)
		}

		var t *txn.Transaction
		if refusal != nil {
			t, err = h.Transactions.ReplayOr(r.Context(), request, refusal)
		} else {
			t, err = h.submit(r.Context(), request)
		}
		if err != nil && fromHeader {
			return blameHeader(err)
		}
		if err != nil {
			return err
		}

		return h.writeSubmitted(w, r, &request, t)
	}
}

func (h *Handlers) submit(ctx context.Context, request txn.Request) (*txn.Transaction, error) {
	// Reserve memory for the answer now, because it is too late to refuse
	// the request once the transaction has run.
	if err := reserve(request.Memory, h.resultLimit(request.Kind)); err != nil {
		return nil, err
	}
	return h.Transactions.Submit(ctx, request)
}

// SubmitAtFormerPath answers a POST to a path that no kind has. A transaction
// that was stored while a kind had the path gets its answer again, and all other
// requests get the error of refuse.
func (h *Handlers) SubmitAtFormerPath(refuse reply.Handler) reply.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		share := h.Bodies.ShareOf(r)
		defer share.Free()

		var t *txn.Transaction
		request, _, err := h.readRequest(w, r, share, true)
		if err != nil {
			err = refusalOfUnread(err, reply.ErrNothingHere)
		} else {
			t, err = h.Transactions.ReplayOr(r.Context(), request, reply.ErrNothingHere)
		}

		switch {
		case errors.Is(err, reply.ErrNothingHere):
			return refuse(w, r)
		case err != nil:
			return err
		default:
			return h.writeSubmitted(w, r, &request, t)
		}
	}
}

// refusalOfUnread returns the answer to a request that could not be read. The
// refusal, if any, comes first, unless a retry may still find a stored answer.
func refusalOfUnread(readErr, refusal error) error {
	if refusal == nil || errors.Is(readErr, txn.ErrNoMemory) {
		return readErr
	}
	return refusal
}

// readRequest reads a transaction request. With atPath, the request's path
// stands for its kind. fromHeader says that the id is in the header Idempotency-Key.
func (h *Handlers) readRequest(
	w http.ResponseWriter, r *http.Request, share *quota.Share, atPath bool,
) (request txn.Request, fromHeader bool, err error) {
	data, err := h.Bodies.Read(w, r, share)
	if err != nil {
		return request, false, err
	}
	request, err = decodeRequest(data, atPath)
	if err != nil {
		return request, false, err
	}

	if err := reserve(share, txn.LabelMemory(request.Keys, request.Properties)); err != nil {
		return txn.Request{}, false, err
	}

	if atPath {
		request.Path = r.URL.Path
	}

	who := access.Of(r.Context())
	request.Traceparent = h.Traceparent(r)
	request.Tracestate = input.Tracestate(r.Header)
	request.Header = r.Header.Get
	request.Tenant = who.OwnTenant()
	request.Caller = who
	request.KeyTopics = who.OwnTopics()
	request.Memory = share

	fromHeader, err = takeIdempotencyKey(&request, r.Header)
	return request, fromHeader, err
}

// writeSubmitted answers a POST of a transaction: 201, or 202 if its outcome is
// not known yet.
func (h *Handlers) writeSubmitted(
	w http.ResponseWriter, r *http.Request, request *txn.Request, t *txn.Transaction,
) error {
	// A stored result can exceed the present limit of its kind.
	if t.Replayed && len(t.Result) > h.resultLimit(request.Kind) {
		if err := reserve(request.Memory, len(t.Result)); err != nil {
			return err
		}
	}

	// The result is the answer to this very request, so its sender always gets it.
	if t.ResultIsBody {
		t = new(*t) // other requests may share t
		t.ResultIsBody = false
	}

	status := http.StatusCreated
	if t.State == txn.StateUnknown {
		status = http.StatusAccepted
	}

	if t.Replayed {
		reply.SetReplayed(w.Header())
	}
	w.Header().Set("Location", "/v1/transactions/"+url.PathEscape(t.ClientID()))
	reply.WriteTransaction(w, r, status, t)

	return nil
}

// takeIdempotencyKey sets r.ID from the header Idempotency-Key if the body has
// no id, and reports whether it did. If both have an id, the two must be equal.
func takeIdempotencyKey(r *txn.Request, header http.Header) (bool, error) {
	keys, given := header["Idempotency-Key"]
	if !given {
		return false, nil
	}

	key, isKey := unquote(keys[0])
	switch {
	case len(keys) > 1:
		return false, txn.Invalid(txn.FieldError{
			Pointer: "/id",
			Message: "the header Idempotency-Key is given more than once",
		})
	case !isKey:
		return false, txn.Invalid(txn.FieldError{
			Pointer: "/id",
			Message: "the header Idempotency-Key begins with a quote and is not a string of RFC 9651, section 3.3.3",
		})
	case key == "":
		return false, txn.Invalid(txn.FieldError{
			Pointer: "/id",
			Message: "the header Idempotency-Key must not be empty",
		})
	case r.ID == "":
		r.ID = key
		return true, nil
	case r.ID != key:
		return false, txn.Invalid(txn.FieldError{Pointer: "/id", Message: "differs from the header Idempotency-Key"})
	default:
		return false, nil
	}
}

// unquote returns the text of a string in the format of structured headers (RFC
// 9651, section 4.2.5), which the draft of the header Idempotency-Key demands.
// A value that does not begin with a quote is taken literally.
func unquote(value string) (text string, ok bool) {
	inner, quoted := strings.CutPrefix(value, `"`)
	if !quoted {
		return value, true
	}

	var b strings.Builder
	for i := 0; i < len(inner); i++ {
		c := inner[i]
		nextIsEscapable := i+1 < len(inner) && (inner[i+1] == '"' || inner[i+1] == '\\')

		switch {
		case c == '"':
			return b.String(), i == len(inner)-1
		case c == '\\' && nextIsEscapable:
			i++
			b.WriteByte(inner[i])
		case c == '\\' || c < ' ' || c > '~':
			return "", false
		default:
			b.WriteByte(c)
		}
	}

	return "", false
}

// blameHeader changes errors about the id so that they name the header
// Idempotency-Key. It copies the error, because other requests may share it.
func blameHeader(err error) error {
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code != txn.CodeInvalidRequest {
		return err
	}

	fields := slices.Clone(e.Fields)
	for i := range fields {
		if fields[i].Pointer == "/id" {
			fields[i].Message = "the header Idempotency-Key " + fields[i].Message
		}
	}

	blamed := txn.Invalid(fields...)
	blamed.Cause = e.Cause
	return blamed
}

// GetTransaction answers with one transaction and its history. A principal with
// the scope read:payload also gets the payload.
func (h *Handlers) GetTransaction(w http.ResponseWriter, r *http.Request) error {
	t, err := h.Access.FindByPath(r, h.Transactions)
	if err != nil {
		return err
	}

	t.History, err = h.Records.History(r.Context(), t.ID)
	if err != nil {
		return err
	}

	share := h.Bodies.ShareOf(r)
	defer share.Free()
	if err := reserve(share, len(t.Result)+len(t.Further)*furtherMessageSize); err != nil {
		return err
	}

	if access.Of(r.Context()).May(access.ScopeReadPayload) {
		payload, err := h.Payloads.Payload(r.Context(), t.ID)
		if err != nil {
			return txn.DatabaseUnavailable(err, "the database did not answer")
		}
		if err := reserve(share, len(payload)); err != nil {
			return err
		}

		t.Payload = payload
		isJSON := jsontext.Value(payload).IsValid(reply.Lenient) && utf8.Valid(payload)
		if !isJSON { // a published body can be any bytes
			t.Payload = json.RawMessage("null")
			t.OtherPayload = payload
		}
	}

	reply.WriteTransaction(w, r, http.StatusOK, t)
	return nil
}

// resultLimit returns the size of the kind's largest allowed result in bytes,
// or 0 if there is no such kind.
func (h *Handlers) resultLimit(kind string) int {
	if k := h.Kinds[kind]; k != nil {
		return k.ResultBytes()
	}
	return 0
}

// furtherMessageSize is about the size of a further message in an answer, in bytes.
const furtherMessageSize = 512

// reserve reserves memory for a part of a request or an answer that is larger than
// usual.
func reserve(share *quota.Share, bytes int) error {
	if bytes > txn.DefaultResultLimit && !share.Grow(bytes) {
		return txn.ErrNoMemory
	}
	return nil
}
