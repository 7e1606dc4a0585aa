package participant

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"code.dny.dev/ssrf"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/sony/gobreaker/v2"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
	"github.com/txsvc/txsvc/internal/util/redact"
	"github.com/txsvc/txsvc/internal/util/strictjson"
)

const (
	maxAnswerSize   = 4 << 10 // size limit of an answer without its payload and result, in bytes
	maxCallsPerHost = 8       // limit on concurrent questions to one host

	// After this number of failures in a row, the service does not ask a host
	// for breakerTimeout. Then it sends one question to find out whether the
	// host works again.
	breakerThreshold = 5
	breakerTimeout   = 15 * time.Second
)

// Endpoint says how to ask the participant of a kind.
type Endpoint struct {
	URL     *url.URL
	Secrets Secrets
	// MaxPayload is the size of the largest payload that an answer may have,
	// in bytes. If it is 0, the payload is ignored, because the message has
	// been sent already.
	MaxPayload int
	// MaxResult is the size of the largest result that an answer may have, in bytes.
	MaxResult int
}

// Client asks participants about their transactions. It is safe for concurrent use.
type Client struct {
	endpoints map[string]Endpoint // by kind
	hosts     map[string]*host
	secure    *http.Client
	plain     *http.Client
	calls     *prometheus.CounterVec
	log       *slog.Logger
}

// host has the state that all kinds with the same host share.
type host struct {
	slots   chan struct{}
	breaker *gobreaker.CircuitBreaker[txn.CheckAnswer]
}

// results lists all values of the metric's label result.
var results = []string{
	"committed", "rolled_back", "unknown", "refused", "unreachable", "timeout", "status",
	"redirect", "content_type", "too_large", "malformed", "open",
}

// New returns a client for the endpoints of the kinds, and registers its metric.
func New(endpoints map[string]Endpoint, allow Allow, reg prometheus.Registerer, log *slog.Logger) *Client {
	c := &Client{
		endpoints: endpoints,
		hosts:     make(map[string]*host),
		log:       log,
		secure:    newHTTPClient(allow, allow.guard().Safe),
		plain:     newHTTPClient(allow, allow.onlyAllowed),
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "txsvc_check_url_calls_total",
			Help: "Calls to other services' check_url. The result is committed, rolled_back, unknown, or a failure: " +
				"timeout, unreachable, status, redirect, content_type, too_large, malformed, " +
				"refused (address not allowed), open (skipped after recent failures).",
		}, []string{"kind", "result"}),
	}
	reg.MustRegister(c.calls)

	for kind, e := range endpoints {
		for _, result := range results {
			c.calls.WithLabelValues(kind, result)
		}

		if c.hosts[e.URL.Host] == nil {
			c.hosts[e.URL.Host] = &host{slots: make(chan struct{}, maxCallsPerHost), breaker: c.newBreaker(e.URL.Host)}
		}
	}

	return c
}

func newHTTPClient(allow Allow, control controlFunc) *http.Client {
	return &http.Client{
		Transport: &http.Transport{ // no Proxy: a proxy would look up the address, and guard could not check it
			DialContext:            allow.dial(control),
			ForceAttemptHTTP2:      true,
			MaxIdleConnsPerHost:    maxCallsPerHost,
			IdleConnTimeout:        time.Minute,
			TLSHandshakeTimeout:    dialTimeout,
			MaxResponseHeaderBytes: 16 << 10,
			DisableCompression:     true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func (c *Client) newBreaker(name string) *gobreaker.CircuitBreaker[txn.CheckAnswer] {
	return gobreaker.NewCircuitBreaker[txn.CheckAnswer](gobreaker.Settings{
		Name:        name,
		Timeout:     breakerTimeout,
		ReadyToTrip: func(counts gobreaker.Counts) bool { return counts.ConsecutiveFailures >= breakerThreshold },
		OnStateChange: func(name string, _, to gobreaker.State) {
			switch to {
			case gobreaker.StateOpen:
				//nolint:sloglint // there is no context
				c.log.Warn("participant host failed repeatedly; pausing check-backs",
					"host", name, "again_after", breakerTimeout.String())
			case gobreaker.StateClosed:
				c.log.Info("participant host recovered; resuming check-backs", "host", name) //nolint:sloglint // there is no context
			}
		},
	})
}

// Close closes idle connections.
func (c *Client) Close() {
	c.secure.CloseIdleConnections()
	c.plain.CloseIdleConnections()
}

// errHostFailed tells the breaker that the host has failed. Other errors concern only
// one answer.
var errHostFailed = errors.New("the host failed")

// Ask asks a participant about a transaction; see inquirer.Asker.
func (c *Client) Ask(ctx context.Context, p txn.Prepared) (txn.CheckAnswer, bool) {
	e, ok := c.endpoints[p.Kind]
	if !ok {
		return unknownAnswer("refused", "no participant is configured"), false
	}

	h := c.hosts[e.URL.Host]
	select {
	case h.slots <- struct{}{}:
		defer func() { <-h.slots }()
	case <-ctx.Done():
		return c.count(p, unknownAnswer("open", "too many other calls to the participant's host were running")), false
	}

	answer, err := h.breaker.Execute(func() (txn.CheckAnswer, error) {
		answer, failed := c.sendQuestion(ctx, e, p)
		if failed {
			return answer, errHostFailed
		}
		return answer, nil
	})
	if err != nil && !errors.Is(err, errHostFailed) {
		return c.count(p, unknownAnswer("open",
			"the participant's host has failed recently, so the service did not call it")), false
	}

	return c.count(p, answer), true
}

func (c *Client) count(p txn.Prepared, a txn.CheckAnswer) txn.CheckAnswer {
	c.calls.WithLabelValues(p.Kind, a.Result).Inc()
	return a
}

func unknownAnswer(result, why string) txn.CheckAnswer {
	return txn.CheckAnswer{State: txn.StateUnknown, Result: result, Why: why}
}

// question is the body of a request to a participant.
type question struct {
	ID         string    `json:"id"` // the transaction's id as the participant knows it, without the tenant
	Tenant     string    `json:"tenant,omitempty"`
	Kind       string    `json:"kind"`
	ShardKey   string    `json:"shard_key"`
	PreparedAt time.Time `json:"prepared_at"`
	Attempt    int       `json:"attempt"`
}

// sendQuestion sends one question. failed means that there was no answer because the
// host failed.
func (c *Client) sendQuestion(ctx context.Context, e Endpoint, p txn.Prepared) (a txn.CheckAnswer, failed bool) {
	request, err := e.newRequest(ctx, p, time.Now())
	if err != nil {
		return unknownAnswer("malformed", "the service could not build the request to the participant"), false
	}

	client := c.secure
	if e.URL.Scheme == "http" {
		client = c.plain
	}
	response, err := client.Do(request)
	if err != nil {
		return c.unreachable(ctx, p, err), true
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		result := "status"
		if response.StatusCode/100 == 3 {
			result = "redirect"
		}
		failed = response.StatusCode >= http.StatusInternalServerError ||
			response.StatusCode == http.StatusTooManyRequests
		return unknownAnswer(result, fmt.Sprintf("the participant answered with status %d",
			response.StatusCode)), failed
	}

	mediaType, _, err := mime.ParseMediaType(response.Header.Get("Content-Type"))
	if err != nil || mediaType != "application/json" {
		return unknownAnswer("content_type", "the participant's answer is not application/json"), false
	}

	body, err := io.ReadAll(io.LimitReader(response.Body, int64(e.maxSize())+1))
	if err != nil {
		return c.unreachable(ctx, p, err), true
	}

	return e.answerFrom(body), false
}

func (e Endpoint) maxSize() int { return maxAnswerSize + e.MaxPayload + e.MaxResult }

// answerFrom parses an answer, and applies the endpoint's limits.
func (e Endpoint) answerFrom(body []byte) txn.CheckAnswer {
	if len(body) > e.maxSize() {
		return unknownAnswer("too_large", fmt.Sprintf("the participant's answer is larger than %d bytes", e.maxSize()))
	}

	a := parseAnswer(body)
	if limit := maxAnswerSize + e.MaxPayload; a.Result != "malformed" && len(body)-len(a.CommitResult) > limit {
		return unknownAnswer("too_large",
			fmt.Sprintf("the participant's answer is larger than %d bytes, not counting a commit's result", limit))
	}

	if e.MaxPayload == 0 {
		a.Payload = nil
	}
	return a
}

// newRequest returns a signed question. Its header webhook-id depends only on the
// transaction's id and the question's number.
func (e Endpoint) newRequest(ctx context.Context, p txn.Prepared, now time.Time) (*http.Request, error) {
	body, err := json.Marshal(question{
		ID:         txn.ClientID(p.Tenant, p.ID),
		Tenant:     p.Tenant,
		Kind:       p.Kind,
		ShardKey:   p.ShardKey,
		PreparedAt: p.PreparedAt.UTC(),
		Attempt:    p.Asked,
	})
	if err != nil {
		return nil, err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	sum := sha256.Sum256([]byte(p.ID + " " + strconv.Itoa(p.Asked)))
	id := "msg_" + hex.EncodeToString(sum[:16])

	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json")
	request.Header.Set("User-Agent", "txsvc")
	request.Header.Set("Webhook-Id", id)
	request.Header.Set("Webhook-Timestamp", strconv.FormatInt(now.Unix(), 10))
	request.Header.Set("Webhook-Signature", e.Secrets.signature(id, now, body))
	return request, nil
}

// unreachable returns the answer for a host that did not answer. A refused
// address appears only in the log.
func (c *Client) unreachable(ctx context.Context, p txn.Prepared, err error) txn.CheckAnswer {
	c.log.DebugContext(ctx, "failed to reach participant", "kind", p.Kind, "id", p.ID, "error", redact.Queries(err))

	switch {
	case errors.Is(err, ssrf.ErrProhibitedIP) || errors.Is(err, errNotAllowed):
		c.log.WarnContext(ctx, "refused to call participant: address not allowed; TXSVC_CHECK_URL_ALLOW can allow it",
			"kind", p.Kind, "error", redact.Queries(err))
		return unknownAnswer("refused", "the address of the participant's host is not allowed")
	case ctx.Err() != nil:
		return unknownAnswer("timeout", "the participant did not answer in time")
	default:
		return unknownAnswer("unreachable", "the participant's host could not be reached, or closed the connection")
	}
}

// parseAnswer reads an answer: an object with one of three states, and possibly a
// payload and a result. It ignores other members.
func parseAnswer(body []byte) txn.CheckAnswer {
	defer quota.WaitToParse(body).Free()

	reader := strictjson.Open(body)
	defer reader.Close()

	if reader.Kind() != '{' {
		return unknownAnswer("malformed", "the participant's answer is not a JSON object")
	}

	var state string
	var payload, result json.RawMessage
	err := reader.Each(func() error {
		name, err := reader.Name()
		if err != nil {
			return err
		}
		switch string(name) {
		case "state":
			text, _, err := reader.Text()
			state = string(text)
			return err
		case "payload":
			payload, err = reader.Raw()
			return err
		case "result":
			result, err = reader.Raw()
			return err
		default:
			return reader.Skip()
		}
	})
	if err == nil {
		err = reader.End()
	}

	switch {
	case err != nil:
		return unknownAnswer("malformed", "the participant's answer is not a JSON object")
	case state == string(txn.StateCommitted):
		return committedAnswer(payload, result)
	case state == string(txn.StateRolledBack):
		return txn.CheckAnswer{State: txn.StateRolledBack, Result: state}
	case state == string(txn.StateUnknown):
		return unknownAnswer(state, "the participant does not know yet")
	default:
		return unknownAnswer("malformed", "the participant's answer has no state that is committed, rolled_back or unknown")
	}
}

// committedAnswer returns the answer "committed", unless its payload or its result
// is malformed. Both may be nil.
func committedAnswer(payload, result json.RawMessage) txn.CheckAnswer {
	switch {
	case payload != nil && strictjson.Check(payload) != nil:
		return unknownAnswer("malformed", "the payload of the participant's answer "+strictjson.Check(payload).Message)
	case result != nil && strictjson.Check(result) != nil:
		return unknownAnswer("malformed", "the result of the participant's answer "+strictjson.Check(result).Message)
	}

	return txn.CheckAnswer{
		State:        txn.StateCommitted,
		Result:       string(txn.StateCommitted),
		Payload:      payload,
		CommitResult: txn.PresentJSON(result),
	}
}
