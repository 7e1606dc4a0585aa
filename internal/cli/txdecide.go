package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
)

// decisionFlags has the flags that the commands commit, rollback and cancel share.
type decisionFlags struct {
	ID     string `arg:"" help:"Its id; with a key that operates for all tenants, tenant/id."`
	Reason string `required:"" placeholder:"TEXT" help:"Why, for the audit record."`
	remote
}

type txCommit struct {
	decisionFlags
	Result  string `placeholder:"JSON" help:"The transaction's result; a kind with body: result needs one."`
	Payload string `placeholder:"JSON" help:"Replaces the prepared payload; only for a kind with delivery: outbox."`
}

// decisionBody is the body of the request that carries a decision.
type decisionBody struct {
	Reason  string          `json:"reason"`
	Result  json.RawMessage `json:"result,omitempty"`
	Payload json.RawMessage `json:"payload,omitempty"`
}

type txRollback struct{ decisionFlags }

type txCancel struct{ decisionFlags }

// Run commits the transaction, and shows it.
func (c *txCommit) Run(ctx context.Context, out output) error {
	body := decisionBody{Result: []byte(c.Result), Payload: []byte(c.Payload)}
	if c.Result != "" && !json.Valid(body.Result) {
		return errors.New("--result is not valid JSON")
	}
	if c.Payload != "" && !json.Valid(body.Payload) {
		return errors.New("--payload is not valid JSON")
	}

	return c.decide(ctx, out, "commit", body)
}

// Run rolls the transaction back, and shows it.
func (c *txRollback) Run(ctx context.Context, out output) error {
	return c.decide(ctx, out, "rollback", decisionBody{})
}

// Run gives up the transaction's message, and shows the transaction.
func (c *txCancel) Run(ctx context.Context, out output) error {
	return c.decide(ctx, out, "cancel", decisionBody{})
}

// decide sends the decision with a reason, so the service records it as an
// operator's action.
func (c *decisionFlags) decide(ctx context.Context, out output, decision string, body decisionBody) error {
	if c.Reason == "" {
		return errors.New("--reason is empty: say why, for the audit record")
	}
	if err := c.fillFromDev(out); err != nil {
		return err
	}

	body.Reason = c.Reason

	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // consumers get the result or the payload as it is spelled here
	if err := encoder.Encode(body); err != nil {
		return err
	}

	path := "/v1/transactions/" + url.PathEscape(c.ID) + "/" + decision
	header := http.Header{"Content-Type": {"application/json"}}
	answer, err := c.callWithBody(ctx, http.MethodPost, path, header, &text)
	if err != nil {
		return err
	}

	return printTransaction(out, answer)
}
