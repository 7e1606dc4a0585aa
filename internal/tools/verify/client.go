package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"time"
)

// client sends each request once. Only the driver repeats requests, because it
// has to record each of them.
type client struct {
	http    *http.Client
	header  http.Header
	timeout time.Duration
	plan    *plan
}

func newClient(header http.Header, timeout time.Duration, concurrency int) *client {
	maxIdleConns := 4*concurrency + 16 // room for duplicate requests and for GETs
	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
		TLSHandshakeTimeout: 5 * time.Second,
	}

	return &client{
		http: &http.Client{
			Transport:     transport,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		header:  header,
		timeout: timeout,
	}
}

func (c *client) close() { c.http.CloseIdleConnections() }

// post sends the transaction's request, or a different one with the same id,
// and returns the answer. If hangUp is not negative, the client hangs up that
// long after it has sent the whole request.
func (c *client) post(ctx context.Context, to *target, t transaction, purpose Purpose, hangUp time.Duration) Answer {
	k := &c.plan.kinds[t.kind]

	variant := c.plan.variant(t, to)
	useKindPath := k.Path != "" && variant&1 == 0
	idInHeader := variant&2 != 0

	path := "/v1/transactions"
	if useKindPath {
		path = k.Path
	}

	id := c.plan.id(t.n)
	text := c.plan.requestBody(t, purpose == Other, !useKindPath, !idInHeader)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, to.url+path, bytes.NewReader(text))
	if err != nil {
		return Answer{Class: NotSent, Purpose: purpose, Detail: err.Error()}
	}

	request.GetBody = nil // keeps net/http from repeating the request by itself
	request.Header.Set("Content-Type", "application/json")
	if idInHeader {
		request.Header.Set("Idempotency-Key", id)
	}

	a, _ := c.do(request, to, id, purpose, hangUp)
	return a
}

// get sends a GET for the transaction.
func (c *client) get(ctx context.Context, to *target, id string) (Answer, []byte) {
	address := to.url + "/v1/transactions/" + url.PathEscape(id)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return Answer{Class: NotSent, Purpose: Get, Detail: err.Error()}, nil
	}

	return c.do(request, to, id, Get, -1)
}

// maxAnswerSize is the most that the client reads of an answer, in bytes.
const maxAnswerSize = 16 << 20

// do sends a request about id. It returns the answer, or the reason why there
// is none, and the answer's body.
func (c *client) do(
	request *http.Request, to *target, id string, purpose Purpose, hangUp time.Duration,
) (Answer, []byte) {
	to.busy.Add(1)
	defer to.busy.Add(-1)

	ctx, cancel := context.WithTimeoutCause(request.Context(), c.timeout, errTimeout)
	defer cancel()

	if hangUp >= 0 {
		hangUpCtx, cancelRequest := context.WithCancelCause(ctx)
		defer cancelRequest(nil)

		trace := &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) {
			time.AfterFunc(hangUp, func() { cancelRequest(errHungUp) })
		}}
		ctx = httptrace.WithClientTrace(hangUpCtx, trace)
	}

	maps.Copy(request.Header, c.header)
	start := time.Now()
	response, err := c.http.Do(request.WithContext(ctx)) //nolint:gosec // the operator names the service
	var text []byte
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(response.Body, maxAnswerSize))
		_ = response.Body.Close()
	}

	latency := time.Since(start)
	a := Answer{Purpose: purpose}
	if err != nil {
		a.Class = classOfError(ctx, err)
		a.Detail = err.Error()
	} else {
		a = readAnswer(id, purpose, response.StatusCode, text)
	}
	a.Target = uint8(to.index)
	a.Latency = latency

	return a, text
}

var (
	errTimeout = errors.New("no answer in time")
	errHungUp  = errors.New("hung up, as planned")
)

// classOfError returns the class of a request without an answer. The request
// was certainly not sent only if the client could not connect.
func classOfError(ctx context.Context, err error) Class {
	opErr, ok := errors.AsType[*net.OpError](err)
	switch {
	case ok && opErr.Op == "dial":
		return NotSent
	case errors.Is(context.Cause(ctx), errHungUp):
		return HungUp
	case errors.Is(err, os.ErrDeadlineExceeded),
		errors.Is(err, context.DeadlineExceeded),
		errors.Is(context.Cause(ctx), errTimeout):
		return TimedOut
	default:
		return Broken
	}
}

// fetch gets a document from the service.
func (c *client) fetch(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	maps.Copy(request.Header, c.header)

	response, err := c.http.Do(request) //nolint:gosec // the operator names the service
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %d", url, response.StatusCode)
	}
	return io.ReadAll(io.LimitReader(response.Body, maxAnswerSize))
}
