package api

import (
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// Decide answers a request to commit or roll back one prepared transaction.
func (h *Handlers) Decide(decision txn.Decision) reply.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		id, err := h.Access.PathID(r)
		if err != nil {
			return err
		}
		wait, err := parseWait(r)
		if err != nil {
			return err
		}

		share := h.Bodies.ShareOf(r)
		defer share.Free()

		d := decisionRequest{DecisionRequest: txn.DecisionRequest{ID: id, Decision: decision}}
		if r.ContentLength != 0 { // the body is optional, because it has no required field
			data, err := h.Bodies.Read(w, r, share)
			if err != nil {
				return err
			}
			if err := d.decode(data); err != nil {
				return err
			}
		}
		if d.reason == "" {
			d.reason = r.Header.Get(audit.ReasonHeader)
		}

		by := txn.ByAPI
		scope := access.ScopeSubmit
		who := access.Of(r.Context())
		if d.reason != "" {
			by = txn.ByOperator
			scope = access.ScopeOperate
		} else if !who.May(scope) { // handleAny accepted the key, so it has the scope operate
			return txn.Invalid(txn.FieldError{
				Pointer: "/reason",
				Message: "is required, because the key has the scope operate and not submit: " +
					"it decides in the participant's place",
			})
		}
		if !who.May(scope) {
			err := permit.MissingScope(scope)
			h.Auditor.RecordRefusal(w, r, err)
			return err
		}

		var answer txn.DecisionAnswer
		action := func() error {
			answer = h.Transactions.Decide(r.Context(), h.author(r, by), wait, d.DecisionRequest)[0]
			return answer.Err
		}
		if by == txn.ByOperator {
			record := access.AuditRecord{Target: audit.Target(r), Reason: d.reason}
			err = h.Auditor.Run(w, r, record, http.StatusOK, action)
		} else {
			err = action()
		}
		if err != nil {
			return err
		}

		reply.WriteTransaction(w, r, http.StatusOK, answer.Transaction)
		return nil
	}
}

// author describes who decides, and which transactions that principal may
// decide about. Only operators decide about transactions of another tenant,
// because they give a reason and leave an audit record.
func (h *Handlers) author(r *http.Request, by txn.Decider) txn.Author {
	ownTenant := access.Of(r.Context()).OwnTenant()

	return txn.Author{By: by, Sees: func(t *txn.Transaction) bool {
		return h.Access.Sees(r.Context(), t) && (by == txn.ByOperator || t.Tenant == ownTenant)
	}}
}

// DecideMany answers a request with many decisions.
func (h *Handlers) DecideMany(w http.ResponseWriter, r *http.Request) error {
	wait, err := parseWait(r)
	if err != nil {
		return err
	}

	share := h.Bodies.ShareOf(r)
	defer share.Free()

	data, err := h.Bodies.Read(w, r, share)
	if err != nil {
		return err
	}
	decisions, err := decodeDecisions(data)
	if err != nil {
		return err
	}

	tenant := access.Of(r.Context()).OwnTenant()
	for i := range decisions {
		decisions[i].ID = txn.FullID(tenant, decisions[i].ID)
	}

	answers := h.Transactions.Decide(r.Context(), h.author(r, txn.ByAPI), wait, decisions...)
	writeDecisions(w, access.Of(r.Context()), decisions, answers)

	return nil
}

// parseWait reports whether the client wants to wait until the messages are visible.
func parseWait(r *http.Request) (bool, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return false, txn.Invalid(txn.FieldError{Message: "the query cannot be read: " + err.Error()})
	}

	for name, values := range query {
		if name != "wait" {
			return false, txn.Invalid(txn.FieldError{
				Message: "the query parameter " + strconv.Quote(reply.Clip(name)) + " is not known here; known is wait",
			})
		}
		if len(values) != 1 || values[0] != "delivered" {
			return false, txn.Invalid(txn.FieldError{Message: "the query parameter wait must be delivered"})
		}
	}

	return query.Has("wait"), nil
}

// decisionRequest is the body of a request with one decision.
type decisionRequest struct {
	txn.DecisionRequest
	reason string
}

func (q *decisionRequest) decode(data []byte) error {
	var d input.Decoder
	return d.Object(data, func(name []byte) error {
		switch string(name) {
		case "result":
			return d.Argument(&q.Result)
		case "payload":
			return d.Argument(&q.Payload)
		case "reason":
			return d.Checked(func(value string) string {
				q.reason = value
				if value == "" || len(value) > audit.MaxReason {
					return fmt.Sprintf("must have from 1 to %d bytes", audit.MaxReason)
				}
				return ""
			})
		default:
			return d.RejectUnknown()
		}
	}, nil)
}

// decisionsDecoder reads the body of a request with many decisions.
type decisionsDecoder struct {
	input.Decoder
	list []txn.DecisionRequest
}

func decodeDecisions(data []byte) ([]txn.DecisionRequest, error) {
	var d decisionsDecoder
	err := d.Decode(data, d.readArray, func() {
		if len(d.list) == 0 {
			d.AddError("", "at least one decision is needed")
		}
	})

	return d.list, err
}

func (d *decisionsDecoder) readArray() error {
	if kind := d.JSON.Kind(); kind != '[' && kind != 0 {
		d.AddError("", "must be an array of decisions")
		return input.ErrStop
	}

	return d.Each(d.readDecision)
}

func (d *decisionsDecoder) readDecision() error {
	if len(d.list) == txn.MaxDecisions {
		d.AddError("", "has more than %d decisions", txn.MaxDecisions)
		return input.ErrStop
	}
	if d.JSON.Kind() != '{' {
		return d.Reject("must be an object")
	}

	var decision txn.DecisionRequest
	at := "/" + strconv.Itoa(len(d.list))
	err := d.Members(func(name []byte) error {
		switch string(name) {
		case "id":
			if err := d.Text(&decision.ID); err != nil {
				return err
			}
			if decision.ID != "" && !input.IsID(decision.ID, txn.MaxIDLength) {
				d.AddErrorHere("cannot be the id of a transaction: "+
					"it has at most %d printable ASCII characters, without spaces", txn.MaxIDLength)
			}
			return nil
		case "decision":
			return d.Checked(func(value string) string {
				decision.Decision = txn.Decision(value)
				if decision.Decision != txn.DecisionCommit && decision.Decision != txn.DecisionRollback {
					return "must be commit or rollback"
				}
				return ""
			})
		case "result":
			return d.Argument(&decision.Result)
		default:
			d.AddErrorHere("is not a field of a decision")
			return d.JSON.Skip()
		}
	})

	if err == nil && len(d.Errors) == 0 {
		if decision.ID == "" {
			d.AddError(at+"/id", "is required")
		}
		if decision.Decision == "" {
			d.AddError(at+"/decision", "is required")
		}
	}

	d.list = append(d.list, decision)
	return err
}

// writeDecisions answers with the transaction or the problem of each decision,
// in the order of the request.
func writeDecisions(
	w http.ResponseWriter, who *access.Principal, decisions []txn.DecisionRequest, answers []txn.DecisionAnswer,
) {
	size := len(`{"items":[]}`)
	for i, answer := range answers {
		if answer.Err == nil {
			size += len(`{"id":"","transaction":,"problem":null},`) + len(decisions[i].ID) + reply.UsualSize(answer.Transaction)
		}
	}

	b := append(make([]byte, 0, size), `{"items":[`...)
	for i, answer := range answers {
		if i > 0 {
			b = append(b, ',')
		}

		b = reply.AppendText(append(b, `{"id":`...), txn.ClientID(who.OwnTenant(), decisions[i].ID))
		if answer.Err != nil {
			problem := reply.ProblemOf(w, reply.AnswerTo(answer.Err))
			b = append(b, `,"transaction":null,"problem":`...)
			b = append(b, encodeProblem(problem)...)
			b = append(b, '}')
			continue
		}

		b = reply.AppendTransaction(append(b, `,"transaction":`...), who, answer.Transaction)
		b = append(b, `,"problem":null}`...)
	}

	reply.Write(w, http.StatusOK, reply.TypeJSON, append(b, `]}`...))
}

func encodeProblem(problem reply.Problem) jsontext.Value {
	encoded, _ := json.Marshal(problem) // texts and numbers only: cannot fail
	return encoded
}
