package participant

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/txn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

// TestSignature compares a signature with the example in the specification of
// Standard Webhooks.
func TestSignature(t *testing.T) {
	s, err := ParseSecrets(secret)
	if err != nil {
		t.Fatal(err)
	}
	got := s.signature("msg_p5jXN8AQM9LWM0D4loKWxJek", time.Unix(1614265330, 0), []byte(`{"test": 2432232314}`))
	if want := "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	two, err := ParseSecrets(secret + "  whsec_" + base64.StdEncoding.EncodeToString(make([]byte, 32)) + "\n")
	if err != nil {
		t.Fatal(err)
	}
	if got := two.signature("m", time.Unix(0, 0), nil); len(strings.Split(got, " ")) != 2 {
		t.Errorf("got %s, want two signatures", got)
	}

	if text := fmt.Sprintf("%v %+v %#v %s", s, s, s, s.LogValue()); strings.Contains(text, "MfKQ") ||
		!strings.Contains(text, "(secret)") {
		t.Errorf("secrets print as %s", text)
	}

	for text, want := range map[string]string{
		"":                    "there is no secret in it",
		"sec_abc":             "secret 1 does not begin with whsec_",
		secret + " whsec_a b": "secret 2 is not base64 after whsec_",
		"whsec_aGFsbG8=":      "secret 1 has 5 bytes, from 24 to 64 are needed",
	} {
		if _, err := ParseSecrets(text); err == nil || err.Error() != want {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func allowing(t *testing.T, list ...string) Allow {
	t.Helper()
	a, err := ParseAllow(list)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// setup returns a client with one kind, whose participant has this URL.
func setup(t *testing.T, url string, allow ...string) *Client {
	t.Helper()

	a := allowing(t, allow...)
	u, err := a.CheckURL(url)
	if err != nil {
		t.Fatal(err)
	}
	s, err := ParseSecrets(secret)
	if err != nil {
		t.Fatal(err)
	}

	endpoints := map[string]Endpoint{
		"kind": {URL: u, Secrets: s, MaxResult: 10_000},
		"late": {URL: u, Secrets: s, MaxPayload: 10_000},
	}
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	c := New(endpoints, a, prometheus.NewRegistry(), log)
	t.Cleanup(c.Close)
	return c
}

func serve(t *testing.T, h http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func prepared(id string) txn.Prepared {
	return txn.Prepared{
		ID:         id,
		Kind:       "kind",
		ShardKey:   "key",
		Asked:      2,
		PreparedAt: time.Date(2024, 5, 17, 9, 30, 0, 0, time.UTC),
	}
}

// TestQueryIsNotLogged: the query string of the URL may contain a key, and a
// broken redirect may repeat it.
func TestQueryIsNotLogged(t *testing.T) {
	c := setup(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "/%zz?"+r.URL.RawQuery)
		w.WriteHeader(http.StatusFound)
	})+"/check?key=hunter2", "127.0.0.1")
	var log strings.Builder
	c.log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))

	c.Ask(t.Context(), prepared("1"))
	if got := log.String(); strings.Contains(got, "hunter2") || !strings.Contains(got, "/check") {
		t.Errorf("got the log %q, want the URL without its query string", got)
	}
}

func TestQuestion(t *testing.T) {
	var got *http.Request
	var body []byte
	c := setup(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		got = r
		body, _ = io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "application/json; charset=utf-8")
		_, _ = io.WriteString(w, `{"why": {"state": "unknown"}, "state": "committed"}`)
	})+"/check?x=1", "127.0.0.1")

	a, sent := c.Ask(t.Context(), prepared("tx.1"))
	if !sent || a.State != txn.StateCommitted || a.Result != "committed" {
		t.Fatalf("got %+v, %t, want committed", a, sent)
	}

	if got.Method != http.MethodPost || got.URL.String() != "/check?x=1" ||
		got.Header.Get("Content-Type") != "application/json" {
		t.Errorf("got %s %s as %s", got.Method, got.URL, got.Header.Get("Content-Type"))
	}
	const wantBody = `{"id":"tx.1","kind":"kind","shard_key":"key","prepared_at":"2024-05-17T09:30:00Z","attempt":2}`
	if string(body) != wantBody {
		t.Errorf("got %s, want %s", body, wantBody)
	}

	key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(got.Header.Get("webhook-id") + "." + got.Header.Get("webhook-timestamp") + "." + string(body)))
	if want := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)); got.Header.Get("webhook-signature") != want {
		t.Errorf("got %s, want %s", got.Header.Get("webhook-signature"), want)
	}
	if id := got.Header.Get("webhook-id"); id == "" || strings.Contains(id, ".") {
		t.Errorf("got the id %q, want one without dots, which separate what is signed", id)
	}
}

// TestLatePayload: if the message of a kind is not sent yet, the answer may
// contain its payload.
func TestLatePayload(t *testing.T) {
	payload := `{"total": 1.50, "note": "` + strings.Repeat("x", 5000) + `"}`
	c := setup(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"payload": `+payload+`, "state": "committed"}`)
	}), "127.0.0.1")

	late := prepared("tx")
	late.Kind = "late"
	if a, _ := c.Ask(t.Context(), late); a.State != txn.StateCommitted || string(a.Payload) != payload {
		t.Errorf("got %+v, want committed with the payload", a)
	}

	if a, _ := c.Ask(t.Context(), prepared("tx")); a.Result != "too_large" {
		t.Errorf("got %+v of a kind that takes no payload, want too_large", a)
	}
}

// TestLateResult: the result in an answer does not count towards the 4 KiB.
func TestLateResult(t *testing.T) {
	large := `"` + strings.Repeat("x", 5000) + `"`
	for name, tc := range map[string]struct{ sent, label, want string }{
		"large":        {large, "committed", large},
		"null":         {`null`, "committed", ""},
		"too large":    {`[` + strings.Repeat(large+",", 3) + `0]`, "too_large", ""},
		"a name twice": {`{"n": 1, "n": ` + large + `}`, "malformed", ""},
	} {
		c := setup(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"result": `+tc.sent+`, "state": "committed"}`)
		}), "127.0.0.1")

		if a, _ := c.Ask(t.Context(), prepared("tx")); a.Result != tc.label || string(a.CommitResult) != tc.want {
			t.Errorf("%s: got %s with %.20q, want %s with %.20q", name, a.Result, a.CommitResult, tc.label, tc.want)
		}
	}
}

// TestAnswers: whatever a participant does, the result is committed, rolled
// back or unknown.
func TestAnswers(t *testing.T) {
	answer := func(status int, contentType, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("Content-Type", contentType)
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		}
	}
	const jsonType = "application/json"
	elsewhere := serve(t, answer(200, jsonType, `{"state":"committed"}`))

	for name, tc := range map[string]struct {
		handler http.HandlerFunc
		state   txn.State
		result  string
	}{
		"committed":    {answer(200, jsonType, `{"state":"committed"}`), txn.StateCommitted, "committed"},
		"rolled back":  {answer(200, jsonType, ` {"state" : "rolled_back"} `), txn.StateRolledBack, "rolled_back"},
		"unknown":      {answer(200, jsonType, `{"state":"unknown"}`), txn.StateUnknown, "unknown"},
		"another word": {answer(200, jsonType, `{"state":"COMMITTED"}`), txn.StateUnknown, "malformed"},
		"not a text":   {answer(200, jsonType, `{"state":true}`), txn.StateUnknown, "malformed"},
		"an array":     {answer(200, jsonType, `["state","committed"]`), txn.StateUnknown, "malformed"},
		"twice": {
			answer(200, jsonType, `{"state":"rolled_back","state":"committed"}`),
			txn.StateUnknown,
			"malformed",
		},
		"more behind":    {answer(200, jsonType, `{"state":"committed"}{}`), txn.StateUnknown, "malformed"},
		"cut off":        {answer(200, jsonType, `{"state":"comm`), txn.StateUnknown, "malformed"},
		"nothing":        {answer(200, jsonType, ``), txn.StateUnknown, "malformed"},
		"text":           {answer(200, "text/plain", `{"state":"committed"}`), txn.StateUnknown, "content_type"},
		"another status": {answer(201, jsonType, `{"state":"committed"}`), txn.StateUnknown, "status"},
		"an error":       {answer(500, jsonType, `{"state":"committed"}`), txn.StateUnknown, "status"},
		"exactly 4 KiB": {
			answer(200, jsonType, `{"state":"committed","x":"`+strings.Repeat("x", 4096-28)+`"}`),
			txn.StateCommitted,
			"committed",
		},
		"more than 4 KiB": {
			answer(200, jsonType, `{"state":"committed","x":"`+strings.Repeat("x", 4097-28)+`"}`),
			txn.StateUnknown,
			"too_large",
		},
		"endless": {func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", jsonType)
			for r.Context().Err() == nil {
				if _, err := w.Write(make([]byte, 1<<16)); err != nil {
					return
				}
			}
		}, txn.StateUnknown, "too_large"},
		"elsewhere": {func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, elsewhere, http.StatusTemporaryRedirect)
		}, txn.StateUnknown, "redirect"},
		"breaks off": {
			func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
			txn.StateUnknown,
			"unreachable",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := setup(t, serve(t, tc.handler), "127.0.0.1")
			a, sent := c.Ask(t.Context(), prepared("tx"))
			matches := a.State == tc.state && a.Result == tc.result
			explained := (a.Why == "") == (tc.state != txn.StateUnknown)
			if !sent || !matches || !explained {
				t.Errorf("got %+v, %t, want %s, %s", a, sent, tc.state, tc.result)
			}

			if got := testutil.ToFloat64(c.calls.WithLabelValues("kind", tc.result)); got != 1 {
				t.Errorf("counted %v times as %s, want once", got, tc.result)
			}
		})
	}
}

// manualDeadline is a context whose deadline passes when the test closes passed.
type manualDeadline struct {
	context.Context
	passed chan struct{}
}

func (d manualDeadline) Done() <-chan struct{} { return d.passed }

func (d manualDeadline) Err() error {
	select {
	case <-d.passed:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

func TestSlowParticipant(t *testing.T) {
	ctx := manualDeadline{context.Background(), make(chan struct{})}
	gone := make(chan struct{})
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		close(ctx.passed)
		<-r.Context().Done()
		close(gone)
	})
	c := setup(t, url, "127.0.0.1")

	if a, _ := c.Ask(ctx, prepared("tx")); a.State != txn.StateUnknown || a.Result != "timeout" {
		t.Errorf("got %+v, want a timeout", a)
	}
	<-gone
}

// TestHostThatFails: the client stops asking a host that fails, and later tries
// it with one question. It goes on asking other hosts.
func TestHostThatFails(t *testing.T) {
	var calls atomic.Int64
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusBadGateway)
	})
	c := setup(t, url, "127.0.0.1")

	for range 20 {
		c.Ask(t.Context(), prepared("tx"))
	}
	if got := calls.Load(); got != breakerThreshold {
		t.Errorf("a host that fails was asked %d times, want %d", got, breakerThreshold)
	}

	if a, sent := c.Ask(t.Context(), prepared("tx")); sent || a.Result != "open" {
		t.Errorf("got %+v, %t, want that it was not asked", a, sent)
	}

	// Answers such as 404 concern one transaction, and do not count as failures
	// of the host.
	c = setup(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusNotFound)
	}), "127.0.0.1")
	calls.Store(0)

	for range 20 {
		c.Ask(t.Context(), prepared("tx"))
	}
	if got := calls.Load(); got != 20 {
		t.Errorf("a host that answers was asked %d times, want 20", got)
	}
}

func TestQuestionsAtOnce(t *testing.T) {
	var inFlight, peak atomic.Int64
	open := make(chan struct{})
	full := sync.OnceFunc(func() { close(open) }) // only once, because the count may reach maxCallsPerHost again
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		n := inFlight.Add(1)
		for old := peak.Load(); n > old && !peak.CompareAndSwap(old, n); old = peak.Load() {
		}

		if n == maxCallsPerHost {
			full()
		}
		<-open

		inFlight.Add(-1)
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"state":"committed"}`)
	})
	c := setup(t, url, "127.0.0.1")

	var all sync.WaitGroup
	for i := range 5 * maxCallsPerHost {
		all.Go(func() {
			if a, _ := c.Ask(t.Context(), prepared(fmt.Sprint(i))); a.State != txn.StateCommitted {
				t.Errorf("got %+v, want committed", a)
			}
		})
	}
	all.Wait()

	if got := peak.Load(); got != maxCallsPerHost {
		t.Errorf("%d questions were under way at once, want %d", got, maxCallsPerHost)
	}
}

// nonPublicAddresses lists addresses that are not public, in various spellings.
var nonPublicAddresses = []string{
	"127.0.0.1", "127.1.2.3", "10.0.0.1", "172.16.0.1", "172.31.255.255", "192.168.1.1",
	"169.254.169.254", "100.64.0.1", "0.0.0.0", "0.1.2.3",
	"224.0.0.1", "240.0.0.1", "255.255.255.255", "192.0.0.1", "198.18.0.1", "192.0.2.1",
	"198.51.100.1", "203.0.113.1", "192.88.99.1",
	"::1", "::", "fe80::1", "fc00::1", "fd00:ec2::254", "ff02::1", "::ffff:127.0.0.1",
	"::ffff:10.0.0.1", "::ffff:169.254.169.254", "::127.0.0.1",
	"64:ff9b::7f00:1", "64:ff9b::a00:1", "64:ff9b:1::1", "2001:db8::1", "2002:7f00:1::",
	"2001::1", "100::1",
}

func TestAddresses(t *testing.T) {
	guard := allowing(t).guard()
	for _, text := range nonPublicAddresses {
		ip := netip.MustParseAddr(text)
		if guard.SafeAddr(ip) == nil {
			t.Errorf("%s may be asked, and is not public", text)
		}
		url := "https://" + net.JoinHostPort(text, "443")
		if _, err := allowing(t).CheckURL(url); err == nil {
			t.Errorf("%s is taken for a URL that may be asked", url)
		}
	}

	for _, text := range []string{"8.8.8.8", "1.1.1.1", "2606:4700::1111", "172.15.0.1", "172.32.0.1", "100.128.0.1"} {
		if err := guard.SafeAddr(netip.MustParseAddr(text)); err != nil {
			t.Errorf("%s may not be asked: %v", text, err)
		}
	}

	a := allowing(t, "127.0.0.1", "10.0.0.0/8", "fd00::/8", "Inside.Example.")
	for text, want := range map[string]bool{
		"https://127.0.0.1":          true,
		"http://127.0.0.1:80/x":      true,
		"http://127.0.0.2":           false,
		"https://127.0.0.2":          false,
		"http://10.9.9.9":            true,
		"https://[fd00::1]":          true,
		"https://11.0.0.1":           true,
		"http://11.0.0.1":            false,
		"http://inside.example":      true,
		"https://INSIDE.example./x":  true,
		"https://other.example":      true,
		"http://other.example":       true, // accepted here; dial checks its address against the list
		"ftp://inside.example":       false,
		"https://":                   false,
		"https://u:p@inside.example": false,
		"https://inside.example/#x":  false,
		"::":                         false,
		"/x":                         false,
	} {
		if _, err := a.CheckURL(text); (err == nil) != want {
			t.Errorf("%s: got %v, want allowed: %t", text, err, want)
		}
	}

	if _, err := allowing(t).CheckURL("http://other.example"); err == nil {
		t.Error("a URL without TLS is allowed where nothing is")
	}

	for _, entry := range []string{"10.0.0.0/33", "http://x", "*", "a b", "*.example"} {
		if _, err := ParseAllow([]string{entry}); err == nil {
			t.Errorf("%q is taken for a host or address", entry)
		}
	}
}

// fakeDNS replaces the DNS of the test: each lookup of a name returns the next
// address.
func fakeDNS(t *testing.T, addresses ...string) {
	t.Helper()

	var n atomic.Int64
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		buffer := make([]byte, 512)
		for {
			size, from, err := server.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = server.WriteTo(dnsReply(buffer[:size], addresses, &n), from)
		}
	}()

	before := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "udp", server.LocalAddr().String())
	}}

	t.Cleanup(func() {
		net.DefaultResolver = before
		_ = server.Close()
		<-done
	})
}

// dnsReply answers a DNS query for an IPv4 address with one address, and other
// queries with none.
func dnsReply(question []byte, addresses []string, n *atomic.Int64) []byte {
	end := 12
	for question[end] != 0 {
		end += int(question[end]) + 1
	}
	asksV4 := question[end+2] == 1

	b := slices.Clone(question[:end+5])
	b[2] = 0x81
	b[3] = 0x80
	for i := 6; i < 12; i++ {
		b[i] = 0
	}

	if asksV4 {
		at := min(int(n.Add(1)), len(addresses)) - 1
		b[7] = 1
		ip := netip.MustParseAddr(addresses[at]).As4()
		b = append(b, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4)
		b = append(b, ip[:]...)
	}
	return b
}

// TestRebinding: the client checks the address to which it connects, whatever
// address the name had before.
func TestRebinding(t *testing.T) {
	wasAsked := false
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		wasAsked = true
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"state":"committed"}`)
	})
	_, port, _ := net.SplitHostPort(strings.TrimPrefix(url, "http://"))
	fakeDNS(t, "127.0.0.1")

	for _, tc := range []struct {
		url, result string
		allow       []string
	}{
		{"https://rebinds.example:" + port, "refused", nil},
		{"http://rebinds.example:" + port, "refused", []string{"10.0.0.0/8"}},
		{"https://rebinds.example:" + port, "refused", []string{"other.example"}},
		{"http://rebinds.example:" + port, "committed", []string{"127.0.0.0/8"}},
		{"http://rebinds.example:" + port, "committed", []string{"rebinds.example"}},
	} {
		wasAsked = false
		c := setup(t, tc.url, tc.allow...)
		a, _ := c.Ask(t.Context(), prepared("tx"))
		if a.Result != tc.result || wasAsked != (tc.result == "committed") {
			t.Errorf("%s with %v: got %+v, the server was asked: %t; want %s", tc.url, tc.allow, a, wasAsked, tc.result)
		}
		if text, _ := json.Marshal(a); strings.Contains(string(text), "127.0.0.1") {
			t.Errorf("the answer has an address of the inside: %s", text)
		}
	}
}

// TestTLSIsChecked: the client refuses a server whose certificate no trusted
// authority has issued.
func TestTLSIsChecked(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a question was asked")
	}))
	t.Cleanup(server.Close)
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)

	c := setup(t, server.URL, "127.0.0.1")
	if a, _ := c.Ask(t.Context(), prepared("tx")); a.Result != "unreachable" {
		t.Errorf("got %+v, want unreachable", a)
	}
}

// TestNoProxy: the client ignores the proxy of the environment, because a proxy
// would look up the address and guard could not check it.
func TestNoProxy(t *testing.T) {

	c := setup(t, serve(t, http.NotFound), "127.0.0.0/8")
	for _, client := range []*http.Client{c.plain, c.secure} {
		if transport, ok := client.Transport.(*http.Transport); !ok || transport.Proxy != nil {
			t.Errorf("got a %T that may use a proxy, want none", client.Transport)
		}
	}
}

// FuzzAnswer: a text counts as committed or rolled back only if another decoder
// reads the same state.
func FuzzAnswer(f *testing.F) {
	for _, seed := range []string{
		`{"state":"committed"}`,
		`{"state":"rolled_back","more":[1,{"state":"committed"}]}`,
		`{"state":"unknown"} `,
		`{"state":"comm`,
		`{"state":"committed","state":"unknown"}`,
		`{"st\u0061te":"committed"}`,
		`{}`,
		`[]`,
		`null`,
		``,
	} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		a := parseAnswer(body)
		if a.Result == "" || (a.State == txn.StateUnknown) != (a.Why != "") {
			t.Errorf("got %+v, want a result, and a reason where it is unknown", a)
		}

		if a.State == txn.StateUnknown {
			return
		}
		var want map[string]any
		if err := json.Unmarshal(body, &want); err != nil || want["state"] != string(a.State) {
			t.Errorf("got %q, encoding/json reads %v (%v)", a.State, want["state"], err)
		}
	})
}
