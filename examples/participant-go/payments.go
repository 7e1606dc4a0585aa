package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

type participant struct {
	barrier *Barrier
	txsvc   *coordinator
	webhook *standardwebhooks.Webhook
}

// payment is a request to this participant, and the payload of the message.
type payment struct {
	ID      string `json:"id"`
	Account string `json:"account"`
	Amount  int64  `json:"amount"`
}

var errNoFunds = errors.New("the account has not enough")

// pay takes money from an account and publishes that, both or neither. It is
// safe to repeat with the same id.
func (p *participant) pay(w http.ResponseWriter, r *http.Request) {
	var pay payment
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<16)).Decode(&pay); err != nil {
		http.Error(w, "the body is no payment", http.StatusBadRequest)
		return
	}
	ctx := r.Context()

	// 1. Prepare: the broker stores the message, but consumers cannot see it yet.
	state, err := p.txsvc.prepare(ctx, pay)
	if err != nil {
		http.Error(w, "not prepared; try again with the same id", http.StatusServiceUnavailable)
		return
	}
	if state != "prepared" { // decided by an earlier try, or by a check
		answer(w, http.StatusOK, state)
		return
	}

	// 2. Commit the local transaction. If that fails, prevent any later commit.
	outcome := committed
	err = p.barrier.Commit(ctx, pay.ID, func(tx *sql.Tx) error { return p.withdraw(ctx, tx, pay) })
	if errors.Is(err, errNoFunds) || errors.Is(err, ErrRolledBack) {
		outcome, err = p.barrier.RollBack(ctx, pay.ID)
	}
	if err != nil {
		log.Printf("%s: %v", pay.ID, err)
		answer(w, http.StatusAccepted, unknown) // perhaps committed: a check finds out
		return
	}

	// 3. Report the decision. If the report is lost, the service asks for it later.
	decision := "commit"
	status := http.StatusCreated
	if outcome == rolledBack {
		decision = "rollback"
		status = http.StatusConflict
	}

	if err := p.txsvc.decide(ctx, pay.ID, decision); err != nil {
		log.Printf("%s: telling: %v", pay.ID, err)
	}

	answer(w, status, outcome)
}

func (p *participant) withdraw(ctx context.Context, tx *sql.Tx, pay payment) error {
	update := p.barrier.sql(`update accounts set balance = balance - ? where name = ?`)
	result, err := tx.ExecContext(ctx, update, pay.Amount, pay.Account)
	if err != nil {
		return err
	}
	if n, err := result.RowsAffected(); err != nil || n == 0 {
		return errors.Join(err, errNoFunds)
	}

	var balance int64
	query := p.barrier.sql(`select balance from accounts where name = ?`)
	if err := tx.QueryRowContext(ctx, query, pay.Account).Scan(&balance); err != nil {
		return err
	}
	if balance < 0 {
		return errNoFunds
	}
	return nil
}

// check answers txsvc, which asks about a transaction that was prepared and not
// decided.
func (p *participant) check(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<16))
	if err != nil || p.webhook.Verify(body, r.Header) != nil {
		http.Error(w, "not signed by txsvc", http.StatusUnauthorized)
		return
	}

	var question struct {
		ID         string    `json:"id"`
		PreparedAt time.Time `json:"prepared_at"`
	}
	if err := json.Unmarshal(body, &question); err != nil {
		http.Error(w, "no question", http.StatusBadRequest)
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second) // txsvc waits for 5 s
	defer cancel()

	state, err := p.barrier.Check(ctx, question.ID, question.PreparedAt)
	if err != nil {
		log.Printf("%s: check: %v", question.ID, err)
		// Not "unknown": after the expiry, that answer would drop the message of a commit.
		http.Error(w, "the outcome cannot be read", http.StatusServiceUnavailable)
		return
	}

	answer(w, http.StatusOK, state)
}

func answer(w http.ResponseWriter, status int, state string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]string{"state": state})
}

// coordinator is a client of txsvc.
type coordinator struct{ url, key string }

// prepare returns the state of the transaction.
func (c *coordinator) prepare(ctx context.Context, pay payment) (state string, err error) {
	var t struct {
		State string `json:"state"`
	}
	request := map[string]any{"kind": "payment.external", "id": pay.ID, "shard_key": pay.Account, "payload": pay}
	err = c.post(ctx, "/v1/transactions", request, &t)
	return t.State, err
}

// decide posts a decision. It is safe to repeat.
func (c *coordinator) decide(ctx context.Context, id, decision string) error {
	return c.post(ctx, "/v1/transactions/"+url.PathEscape(id)+"/"+decision, map[string]any{}, &struct{}{})
}

func (c *coordinator) post(ctx context.Context, path string, body, into any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	if c.key != "" {
		r.Header.Set("Authorization", "Bearer "+c.key)
	}

	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	if response.StatusCode >= 300 {
		return fmt.Errorf("txsvc answered %s", response.Status)
	}
	return json.NewDecoder(response.Body).Decode(into)
}
