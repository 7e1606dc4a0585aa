package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxAnswerSize limits the bytes that the client reads of an answer. Full
// pages of a list and payloads of 4 MiB are well below it.
const maxAnswerSize = 16 << 20

// Client calls one txsvc service. Several goroutines may use it at once.
type Client struct {
	base  string
	http  http.Client
	retry Retry

	// authorize adds the key to a header. It is a function, because printing a
	// Client must not show the key.
	authorize func(http.Header)
}

// Option changes how a [Client] works.
type Option func(*Client) error

// WithKey makes the client send an API key, or a JSON Web Token, with each request.
func WithKey(key string) Option {
	return func(c *Client) error {
		if key == "" {
			return errors.New("client: the key is empty")
		}
		if strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return errors.New("client: the key has characters that a header cannot have, perhaps the end of a line")
		}

		c.authorize = func(h http.Header) { h.Set("Authorization", "Bearer "+key) }
		return nil
	}
}

// WithHTTPClient makes the client use the transport, the cookies and the
// timeout of h, for example for certificates, proxies or traces. Redirects are
// never followed: the service sends none, and a redirect turns a POST into a
// GET.
func WithHTTPClient(h *http.Client) Option {
	return func(c *Client) error {
		if h == nil {
			return errors.New("client: the http.Client is nil")
		}

		c.http = *h
		return nil
	}
}

// WithRetry replaces the client's [Retry].
func WithRetry(r Retry) Option {
	return func(c *Client) error {
		c.retry = r
		return nil
	}
}

// New returns a client of the service at a URL such as "https://txsvc.example".
// A path in the URL comes before each path of the API.
func New(baseURL string, options ...Option) (*Client, error) {
	u, err := url.Parse(baseURL)
	switch {
	case err != nil:
		// Leave err out: it shows the URL, which may have a password.
		return nil, errors.New("client: the base URL is not a URL")
	case u.Scheme != "http" && u.Scheme != "https", u.Host == "":
		return nil, errors.New("client: the base URL must be http:// or https:// and a host")
	case u.User != nil:
		return nil, errors.New("client: the base URL must not have a user: use WithKey")
	case u.RawQuery != "" || u.Fragment != "":
		return nil, errors.New("client: the base URL must not have a query or a fragment")
	}

	c := &Client{
		base:      strings.TrimSuffix(u.String(), "/"),
		http:      http.Client{Transport: newTransport()},
		authorize: func(http.Header) {},
	}

	for _, option := range options {
		if err := option(c); err != nil {
			return nil, err
		}
	}

	c.retry = c.retry.withDefaults()
	c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

	return c, nil
}

// newTransport keeps more idle connections per host than Go's default of two,
// so that a burst of requests does not have to reconnect.
func newTransport() http.RoundTripper {
	defaultTransport, ok := http.DefaultTransport.(*http.Transport)
	if !ok { // the program has replaced Go's default transport
		return http.DefaultTransport
	}

	transport := defaultTransport.Clone()
	transport.MaxIdleConnsPerHost = transport.MaxIdleConns
	return transport
}

// String returns the service's URL.
func (c *Client) String() string { return "txsvc at " + c.base }

// CloseIdleConnections closes connections that no request uses. Later requests
// make new ones.
func (c *Client) CloseIdleConnections() { c.http.CloseIdleConnections() }

// request is one request to the API. The client may send it more than once.
type request struct {
	method string
	path   string
	query  url.Values
	header http.Header
	body   []byte // nil: none
}

// send sends the request once, and decodes the answer into the value that into
// points to. Every error about an answer is a *[Problem].
func (c *Client) send(ctx context.Context, r request, into any) error {
	ctx, cancel := context.WithTimeout(ctx, c.retry.AttemptTimeout)
	defer cancel()

	response, err := c.open(ctx, r)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := readAnswer(r, response)
	if err != nil {
		return err
	}

	mediaType, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
	if mediaType != "application/json" || len(body) > maxAnswerSize {
		return foreignProblem(response, "the answer is not from txsvc, or larger than 16 MiB")
	}
	if err := json.Unmarshal(body, into); err != nil {
		return foreignProblem(response, "the answer does not have the format of txsvc's API")
	}
	return nil
}

// open sends the request once. The caller has to close the body of the response.
func (c *Client) open(ctx context.Context, r request) (*http.Response, error) {
	target := c.base + r.path
	if len(r.query) > 0 {
		target += "?" + r.query.Encode()
	}

	req, err := http.NewRequestWithContext(ctx, r.method, target, bytes.NewReader(r.body))
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}

	for name, values := range r.header {
		req.Header[http.CanonicalHeaderKey(name)] = values
	}
	req.Header.Set("Accept", "application/json, application/problem+json")
	if r.body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	c.authorize(req.Header)

	response, err := c.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}

	return response, nil
}

// readAnswer returns the body of a successful answer, and a *[Problem] for any other.
func readAnswer(r request, response *http.Response) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerSize+1))
	if err != nil {
		return nil, fmt.Errorf("client: reading the answer to %s %s: %w", r.method, r.path, err)
	}

	if response.StatusCode < 200 || response.StatusCode > 299 {
		return nil, parseProblem(response, body)
	}
	return body, nil
}

// retryAfter reads the header Retry-After, which has seconds or a date.
func retryAfter(h http.Header) time.Duration {
	value := h.Get("Retry-After")
	if seconds, err := strconv.Atoi(value); err == nil && seconds > 0 {
		return time.Duration(seconds) * time.Second
	}

	if at, err := http.ParseTime(value); err == nil {
		return max(time.Until(at), 0)
	}

	return 0
}

// marshal is json.Marshal without the escapes for <, > and &.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)

	err := encoder.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// marshalExact encodes a value as JSON. It returns a json.RawMessage byte for byte,
// which json.Marshal would compact.
func marshalExact(v any) ([]byte, error) {
	raw, ok := v.(json.RawMessage)
	if !ok {
		return marshal(v)
	}

	if !json.Valid(raw) {
		return nil, errors.New("is not JSON")
	}
	return raw, nil
}

// withField adds a field to a JSON object.
func withField(object []byte, name string, value []byte) []byte {
	comma := ","
	if string(object) == "{}" {
		comma = ""
	}

	return slices.Concat(object[:len(object)-1], []byte(comma+`"`+name+`":`), value, []byte("}"))
}
