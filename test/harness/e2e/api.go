package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// AskService sends a request to a route like "POST /path", and returns the
// answer. An empty key means none. Headers are names and values in turn.
func AskService(s *servicetest.Service, key, route, body string, headers ...string) (status int, text string) {
	s.T.Helper()
	method, path, _ := strings.Cut(route, " ")
	request, err := http.NewRequest(method, s.URL+path, strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}

	request.Header.Set("Content-Type", "application/json")
	if key != "" {
		request.Header.Set("Authorization", "Bearer "+key)
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}

	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()

	read, err := io.ReadAll(response.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return response.StatusCode, string(read)
}

// StatusWith sends a GET with a key, and returns the status.
func StatusWith(s *servicetest.Service, key, path string) int {
	s.T.Helper()
	request, err := http.NewRequest(http.MethodGet, s.URL+path, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	if key != "" {
		request.Header.Set("Authorization", "Bearer "+key)
	}

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		s.T.Fatal(err)
	}
	response.Body.Close()
	return response.StatusCode
}

// AwaitStatus waits until a request with this key gets the wanted status.
func AwaitStatus(s *servicetest.Service, key string, want int) {
	s.T.Helper()
	await.Success(s.T, 20*time.Second, func() error {
		if got := StatusWith(s, key, "/v1/kinds"); got != want {
			return fmt.Errorf("got %d, want %d", got, want)
		}
		return nil
	})
}

// AwaitReadiness waits until /readyz answers with this status and text.
func AwaitReadiness(s *servicetest.Service, status int, want string) {
	s.T.Helper()
	await.Success(s.T, servicetest.ReadyTimeout, func() error {
		if got, body := s.Page("/readyz"); got != status || !strings.Contains(body, want) {
			return fmt.Errorf("/readyz: got %d %s, want %d with %s", got, body, status, want)
		}
		return nil
	})
}

// WantPage checks that a GET of the path answers 200, with a body that matches
// the regular expression want.
func WantPage(s *servicetest.Service, path, want string) {
	s.T.Helper()
	if status, page := s.Page(path); status != http.StatusOK || !regexp.MustCompile(want).MatchString(page) {
		s.T.Errorf("%s: got %d %s, want %s", path, status, page, want)
	}
}

// AssertDegraded checks that /readyz answers 200 with the status "degraded",
// and that the answer contains detail.
func AssertDegraded(s *servicetest.Service, t *testing.T, detail string) {
	t.Helper()
	response, err := http.Get(s.URL + "/readyz")
	if err != nil {
		t.Fatal(err)
	}

	a, err := servicetest.ReadAnswer(response)
	degraded := a.HTTPStatus == http.StatusOK && strings.Contains(a.Raw, `"status":"degraded"`)
	if err != nil || !degraded || !strings.Contains(a.Raw, detail) {
		t.Errorf("/readyz: got %d %s (%v), want it degraded, with %q", a.HTTPStatus, a.Raw, err, detail)
	}
}

// Receipt is an answer of POST /v1/messages.
type Receipt struct {
	HTTPStatus int
	Status     any               `json:"status"` // a string, or the HTTP status as a number in error answers
	Mode       string            `json:"mode"`
	Queue      servicetest.Queue `json:"queue"`
	MessageIDs []string          `json:"message_ids"`
	Code       string            `json:"code"`
	Detail     string            `json:"detail"`
	Raw        string            `json:"-"`
}

// SendMessage posts to /v1/messages for the test's topic. fields has more
// members of the JSON body. An HTTP error status is no error.
func SendMessage(e *servicetest.Env, s *servicetest.Service, key, fields string) (Receipt, error) {
	a, err := s.Post("/v1/messages", fmt.Sprintf(`{"topic": %q, "shard_key": %q, %s}`, e.Topic, key, fields))
	if err != nil {
		return Receipt{}, err
	}

	var r Receipt
	err = json.Unmarshal([]byte(a.Raw), &r)
	r.HTTPStatus = a.HTTPStatus
	r.Raw = a.Raw
	return r, err
}

// MustSendMessage is like SendMessage, and fails the test on another status.
func MustSendMessage(e *servicetest.Env, s *servicetest.Service, key, fields string, status int) Receipt {
	e.T.Helper()
	r, err := SendMessage(e, s, key, fields)
	if err != nil {
		e.T.Fatal(err)
	}
	if r.HTTPStatus != status {
		e.T.Fatalf("%s: got %d %s, want %d", fields[:min(len(fields), 200)], r.HTTPStatus, r.Raw, status)
	}
	return r
}

type event struct {
	At, Event string
	By        *string
	Detail    *string
}

func historyOf(s *servicetest.Service, id string) (events []string, err error) {
	_, text := s.Page("/v1/transactions/" + id)
	var t struct {
		ID      string
		History []event
	}
	if err := json.Unmarshal([]byte(text), &t); err != nil || t.ID != id || t.History == nil {
		return nil, fmt.Errorf("%s: got %s (%v)", id, text, err) //nolint:errorlint // there may be no error
	}

	for _, e := range t.History {
		entry := e.Event
		for _, more := range []*string{e.By, e.Detail} {
			if more != nil {
				entry += " " + *more
			}
		}
		events = append(events, entry)
	}
	return events, nil
}

// FetchHistory returns the events of a transaction as texts with the event, who
// caused it, and the detail.
func FetchHistory(s *servicetest.Service, id string) []string {
	s.T.Helper()
	events, err := historyOf(s, id)
	if err != nil {
		s.T.Fatal(err)
	}
	return events
}

// AwaitHistory waits until the transaction has this event.
func AwaitHistory(s *servicetest.Service, id, event string) {
	s.T.Helper()
	await.Success(s.T, servicetest.RecoverLimit, func() error {
		got, err := historyOf(s, id)
		if err != nil || !slices.ContainsFunc(got, func(entry string) bool { return strings.HasPrefix(entry, event) }) {
			return fmt.Errorf("the history of %s is %q (%v), want %q in it", id, got, err, event)
		}
		return nil
	})
}

// AwaitCreated posts a transaction until the answer is 201, and returns that
// answer. Any other answer must be a refusal for one of the reasons.
func AwaitCreated(s *servicetest.Service, path, body string, reasons ...string) (a servicetest.Answer) {
	s.T.Helper()
	await.Success(s.T, servicetest.ReadyTimeout, func() (err error) {
		a, err = s.Post(path, body)
		if slices.ContainsFunc(reasons, func(reason string) bool { return strings.Contains(a.Detail, reason) }) {
			return fmt.Errorf("POST %s: got %s, want 201", path, a.Raw)
		}

		if err != nil || a.HTTPStatus != http.StatusCreated {
			s.T.Fatalf("POST %s: got %d %s (%v), want 201", path, a.HTTPStatus, a.Raw, err)
		}
		return nil
	})

	return a
}
