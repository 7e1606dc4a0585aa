package operator

import (
	"net/http"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

var errNoReason = txn.Invalid(txn.FieldError{
	Pointer: "/reason",
	Message: "is required, in the body or in the header " + audit.ReasonHeader,
})

// Cancel gives up a scheduled or parked message, and leaves an audit record.
func (h *Handlers) Cancel(w http.ResponseWriter, r *http.Request) error {
	// An invalid request gets a record too, so its error waits for the auditor.
	reason, requestErr := h.readReason(w, r)
	record := access.AuditRecord{Target: audit.Target(r), Reason: reason}

	var t *txn.Transaction
	err := h.Auditor.Run(w, r, record, http.StatusOK, func() error {
		if requestErr != nil {
			return requestErr
		}

		found, err := h.Access.FindByPath(r, h.Transactions)
		if err != nil {
			return err
		}

		t, err = h.Records.Cancel(r.Context(), found.ID, access.Of(r.Context()).Who(), audit.Sanitize(reason))
		if err != nil {
			return err
		}

		t.ResultIsBody = found.ResultIsBody
		return nil
	})
	if err != nil {
		return err
	}

	reply.WriteTransaction(w, r, http.StatusOK, t)

	return nil
}

// readReason returns the operator's reason from the optional body, or else from
// the header.
func (h *Handlers) readReason(w http.ResponseWriter, r *http.Request) (string, error) {
	d := operationDecoder{reason: r.Header.Get(audit.ReasonHeader)}

	if r.ContentLength != 0 {
		share := h.Bodies.ShareOf(r)
		defer share.Free()

		data, err := h.Bodies.Read(w, r, share)
		if err != nil {
			return "", err
		}

		field := func(name []byte) error {
			if string(name) != "reason" {
				return d.RejectUnknown()
			}
			return d.readField(name)
		}
		if err := d.Object(data, field, func() {}); err != nil {
			return "", err
		}
	}

	if d.reason == "" {
		return "", errNoReason
	}

	return d.reason, nil
}
