package ways

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestEdges sends unusual headers and bodies to the real server.
func TestEdges(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start("TXSVC_ALLOWED_HOSTS=api.example.com").Ready()

	t.Run("a quoted key is the id in its quotes", func(t *testing.T) {
		for i, key := range []string{`"quoted-key"`, `quoted-key`} {
			request := s.Request("/v1/orders", servicetest.Order("", "k"))
			request.Header.Set("Idempotency-Key", key)
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}

			a, err := servicetest.ReadAnswer(response)
			accepted := err == nil && a.HTTPStatus == http.StatusCreated
			if !accepted || a.ID != "quoted-key" || a.Replayed != (i > 0) {
				t.Errorf("key %s: got %d %s (%v), want quoted-key, replayed %t", key, a.HTTPStatus, a.Raw, err, i > 0)
			}

			want := ""
			if i > 0 {
				want = "true"
			}
			if got := response.Header.Get("Idempotency-Replayed"); got != want {
				t.Errorf("key %s: got Idempotency-Replayed %q, want %q", key, got, want)
			}
		}
	})

	t.Run("a stored refusal is replayed as such", func(t *testing.T) {
		withReference := func(id string) string {
			return strings.Replace(servicetest.Order(id, "k"), `"currency"`, `"reference": "PO-1", "currency"`, 1)
		}
		s.MustPost("/v1/orders", withReference("first-of-its-reference"), http.StatusCreated)

		body := withReference("second-of-its-reference")
		for _, want := range []string{"", "true"} {
			response, err := http.DefaultClient.Do(s.Request("/v1/orders", body))
			if err != nil {
				t.Fatal(err)
			}
			a, err := servicetest.ReadAnswer(response)
			if err != nil || a.HTTPStatus != http.StatusUnprocessableEntity || a.Code != "rejected" {
				t.Fatalf("got %d %s (%v), want it rejected", a.HTTPStatus, a.Raw, err)
			}
			if got := response.Header.Get("Idempotency-Replayed"); got != want {
				t.Errorf("got Idempotency-Replayed %q, want %q", got, want)
			}
		}
	})

	t.Run("a foreign Host or Origin is refused", func(t *testing.T) {
		for _, tc := range []struct {
			host, origin string
			status       int
		}{
			{"evil.example", "", 403}, {"", "http://evil.example", 403}, {"", "null", 403},
			{"api.example.com", "", 201}, {"", "https://api.example.com", 201}, {"localhost", "http://localhost", 201},
		} {
			request := s.Request("/v1/orders", servicetest.Order("", "k"))
			request.Host = tc.host
			if tc.origin != "" {
				request.Header.Set("Origin", tc.origin)
			}

			a, err := s.Do(request)
			wrongCode := tc.status == 403 && a.Code != "forbidden"
			if err != nil || a.HTTPStatus != tc.status || wrongCode {
				t.Errorf("Host %q, Origin %q: got %d %s (%v), want %d",
					tc.host, tc.origin, a.HTTPStatus, a.Raw, err, tc.status)
			}
		}
	})

	t.Run("a body over the limit is answered", func(t *testing.T) {
		conn, err := net.Dial("tcp", strings.TrimPrefix(s.URL, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))

		body := servicetest.Order("large", strings.Repeat("x", 4<<20))
		reader := bufio.NewReader(conn)
		// The second request uses the same connection.
		for _, text := range []string{body, servicetest.Order("small", "k")} {
			_, err := fmt.Fprintf(conn, "POST /v1/orders HTTP/1.1\r\nHost: localhost\r\n"+
				"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(text), text)
			if err != nil {
				t.Fatalf("writing: %v", err)
			}

			response, err := http.ReadResponse(reader, nil)
			if err != nil {
				t.Fatalf("reading the answer: %v", err)
			}
			var a servicetest.Answer
			if err := json.NewDecoder(response.Body).Decode(&a); err != nil {
				t.Fatal(err)
			}

			large := len(text) > 1<<20
			refused := response.StatusCode == http.StatusRequestEntityTooLarge && a.Code == "payload_too_large"
			if large != refused || !large && response.StatusCode != http.StatusCreated {
				t.Errorf("%d bytes: got %d %s", len(text), response.StatusCode, a.Code)
			}
		}
	})

	e.CheckOrders(servicetest.RecoverLimit)
}
