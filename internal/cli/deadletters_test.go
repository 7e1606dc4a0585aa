package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/server"
)

// An unset variable of the shell must not turn the replay of one dead letter into that
// of all, and a range that is upside down must not look as if it had none.
func TestDeadLetterFlagsThatSelectNothing(t *testing.T) {
	t.Parallel()

	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("got the request %s %s, want none", r.Method, r.URL)
	}))
	defer service.Close()

	for _, command := range []string{"list", "replay --reason fixed"} {
		for _, tc := range []struct {
			flags []string
			want  string
		}{
			{[]string{"--topic", ""}, "--topic is empty"},
			{[]string{"--transaction", ""}, "--transaction is empty"},
			{[]string{"--message-id="}, "--message-id is empty"},
			{[]string{"--since", ""}, "--since is empty"},
			{[]string{"--until", ""}, "--until is empty"},
			{[]string{"--since", "1h", "--until", "2h"}, "--until is before --since"},
		} {
			args := slices.Concat(strings.Fields("dead-letters "+command+" --group billing --url "+service.URL), tc.flags)
			if err := run(t.Context(), server.Code{}, args, io.Discard, io.Discard); !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("%s %q: got the error %v, want %q", command, tc.flags, err, tc.want)
			}
		}
	}
}

// A misspelled id must not look like success, and only a dry run needs no reason.
func TestReplayOfNothing(t *testing.T) {
	t.Parallel()

	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"result": {"selected": 0}}`)
	}))
	defer service.Close()

	for flags, want := range map[string]string{
		"--dry-run":                   "would replay 0 of 0 dead letters for billing\n<nil>",
		"--reason x --message-id abc": "txsvc: no dead letter matches the flags",
		"--message-id abc":            "give --reason",
	} {
		var out strings.Builder
		args := strings.Fields("dead-letters replay --group billing --url " + service.URL + " " + flags)
		err := run(t.Context(), server.Code{}, args, &out, &out)
		if got := out.String() + fmt.Sprint(err); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", flags, got, want)
		}
	}
}
