package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

func TestPowerCutRepeatsOnlyRefusals(t *testing.T) {
	for _, tc := range []struct {
		name    string
		status  int
		body    string
		repeats int64
		fails   bool
	}{
		{"committed", http.StatusCreated, `{}`, 0, false},
		{"overloaded", http.StatusServiceUnavailable, `{"code":"overloaded"}`, 1, false},
		{"Java's half message failed", http.StatusInternalServerError, "", 1, false},
		{"Java's commit failed", http.StatusInternalServerError, `{"id":"a"}`, 0, true},
		{"timeout", http.StatusGatewayTimeout, `{}`, 0, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var requests atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if requests.Add(1) == 1 {
					w.WriteHeader(tc.status)
					_, _ = io.WriteString(w, tc.body)
				}
			}))
			defer server.Close()

			c := &cutContender{
				contender: &contender{fields: func(b []byte, _, _ int) []byte { return b }},
				address:   server.Listener.Addr().String(),
			}
			err := c.commitUntilAccepted(t.Context(), nil, 1)

			if (err != nil) != tc.fails {
				t.Errorf("got the error %v, want a failure: %t", err, tc.fails)
			}
			if got := requests.Load() - 1; got != tc.repeats {
				t.Errorf("got %d repeats, want %d", got, tc.repeats)
			}
			if got := c.refused.Load(); got != tc.repeats {
				t.Errorf("got %d refusals, want %d", got, tc.repeats)
			}
		})
	}
}
