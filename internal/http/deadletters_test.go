package http_test

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/deadletters"
)

// partialDeadLetters has three dead letters, and cannot see others. The second body is
// no JSON, and fills a page.
type partialDeadLetters struct{}

func (partialDeadLetters) Count(context.Context, deadletters.Filter) (deadletters.Counts, error) {
	return deadletters.Counts{Detail: "no right", Groups: []deadletters.GroupCount{
		{Group: "billing", Topics: []string{"orders"}, Count: 3, NewestAt: time.Unix(0, 0)},
	}}, nil
}

func (partialDeadLetters) List(
	_ context.Context, _ deadletters.Filter, _ *deadletters.Letter, limit int,
) (deadletters.Page, error) {
	page := deadletters.Page{Detail: "no right", HasMore: limit < 3}
	for offset := range int64(min(3, limit)) {
		page.Letters = append(page.Letters, deadletters.Letter{
			Queue: deadletters.Queue{Group: "billing", Broker: "a"}, Offset: offset, DeadAt: time.Unix(0, 0),
		})
	}
	return page, nil
}

func (partialDeadLetters) Body(_ context.Context, l *deadletters.Letter) ([]byte, error) {
	if l.Offset == 1 {
		return bytes.Repeat([]byte{0xff}, 1<<20), nil
	}
	return []byte(`{"n":1}`), nil
}

func (partialDeadLetters) Replay(
	context.Context, deadletters.Filter, bool, func(deadletters.Replayed),
) (deadletters.Replayed, error) {
	return deadletters.Replayed{Selected: 3, Replayed: 2, Failed: 1, Detail: "no right"}, nil
}

func TestDeadLetters(t *testing.T) {
	h := setup(t)

	for path, parts := range map[string][]string{
		"/v1/dead-letters": {
			`{"group":"billing","topics":["orders"],"count":3,"newest_at":"1970-01-01T00:00:00`,
			`"open":0,"newest_open_at":null}],"complete":false,"detail":"no right"`,
		},
		"/v1/dead-letters/messages": {`"offset":2}],"next_cursor":null,"complete":false,"detail":"no right"`},
		"/v1/dead-letters/messages?payload=true": {
			`"offset":0,"payload":{"n":1}}`, `"offset":1,"payload":null,"payload_base64":"////`, `=="}],"next_cursor":"`,
		},
	} {
		got := h.get(path).want(http.StatusOK).Body.String()
		for _, part := range parts {
			if !strings.Contains(got, part) {
				t.Errorf("%s: got %.500s, want %s", path, got, part)
			}
		}
	}

	for query, want := range map[string]string{
		"state=gone":  "must be one of open, replayed, all",
		"payload=1":   "must be one of true, false",
		"group=a%20b": "must have 1 to 255 letters",
		"kind=k":      "is not a parameter of this request",
		"cursor=x":    "/cursor",
	} {
		got := h.get("/v1/dead-letters/messages?" + query).want(http.StatusBadRequest)
		if !strings.Contains(got.Body.String(), want) {
			t.Errorf("%s: got %s, want %s", query, got.Body, want)
		}
	}
}
