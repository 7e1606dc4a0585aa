package servicetest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// Answer is a response of the API.
type Answer struct {
	HTTPStatus int
	ID         string          `json:"id"`
	State      string          `json:"state"`
	ExpiresAt  time.Time       `json:"expires_at"`
	Delivery   string          `json:"delivery"`
	MessageID  string          `json:"message_id"`
	Queue      Queue           `json:"queue"`
	Result     json.RawMessage `json:"result"`
	Replayed   bool            `json:"replayed"`
	Messages   []struct {
		ID    string `json:"id"`
		Queue Queue  `json:"queue"`
	} `json:"messages"`
	Code   string `json:"code"`
	Detail string `json:"detail"`
	Raw    string `json:"-"`
}

// Queue is a queue, as answers name it.
type Queue struct {
	Broker string `json:"broker"`
	ID     int    `json:"id"`
}

// Order returns the body of a request for an order.
func Order(id, shardKey string) string {
	idField := ""
	if id != "" {
		idField = fmt.Sprintf(`"id": %q, `, id)
	}

	return fmt.Sprintf(`{%s"shard_key": %q, "payload": {"customer": %q, "currency": "EUR", `+
		`"items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}`,
		idField, shardKey, shardKey)
}

// PostInBackground posts a transaction in the background. The channel gets its
// answer.
func (s *Service) PostInBackground(body string) <-chan Answer {
	done := make(chan Answer, 1)
	go func() {
		a, err := s.Post("/v1/transactions", body)
		if err != nil {
			s.T.Error(err)
		}
		done <- a
	}()
	return done
}

// Post sends a POST. A failed connection or an answer that openapi.yaml does
// not allow is an error; a 4xx or 5xx status is not.
func (s *Service) Post(path, body string) (Answer, error) {
	client := &http.Client{Timeout: 2 * time.Minute}
	response, err := client.Post(s.URL+path, "application/json", strings.NewReader(body))
	if err != nil {
		return Answer{}, err
	}
	return ReadAnswer(response)
}

// MustPost sends a POST, and ends the test unless the answer has the status.
func (s *Service) MustPost(path, body string, status int) Answer {
	s.T.Helper()

	a, err := s.Post(path, body)
	if err != nil {
		s.T.Fatal(err)
	}
	if a.HTTPStatus != status {
		s.T.Fatalf("POST %s: got %d %s, want %d", path, a.HTTPStatus, a.Raw, status)
	}

	return a
}

// Get asks for a transaction.
func (s *Service) Get(id string) (Answer, error) {
	response, err := http.Get(s.URL + "/v1/transactions/" + id)
	if err != nil {
		return Answer{}, err
	}
	return ReadAnswer(response)
}

// Page sends a GET to the service.
func (s *Service) Page(path string) (status int, text string) {
	s.T.Helper()
	return s.PageWithKey(path, "")
}

// PageWithKey is Page with an API key, unless the key is empty.
func (s *Service) PageWithKey(path, key string) (status int, text string) {
	s.T.Helper()

	request, err := http.NewRequestWithContext(context.WithoutCancel(s.T.Context()), http.MethodGet, s.URL+path, nil)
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
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err != nil {
		s.T.Fatal(err)
	}

	return response.StatusCode, string(body)
}

// Request returns a POST of JSON.
func (s *Service) Request(path, body string) *http.Request {
	s.T.Helper()

	request, err := http.NewRequestWithContext(s.T.Context(), http.MethodPost, s.URL+path, strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}

	request.Header.Set("Content-Type", "application/json")
	return request
}

// Do sends the request, and checks the answer against openapi.yaml.
func (s *Service) Do(request *http.Request) (Answer, error) {
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return Answer{}, err
	}
	return ReadAnswer(response)
}

// ReadAnswer returns the answer, and an error if openapi.yaml does not allow it.
func ReadAnswer(response *http.Response) (Answer, error) {
	a, err := DecodeAnswer(response)
	if a.HTTPStatus != 0 {
		if wrong := CheckContract(response, []byte(a.Raw)); wrong != nil {
			return Answer{}, wrong
		}
	}
	return a, err
}

// DecodeAnswer is [ReadAnswer] without the check against openapi.yaml.
func DecodeAnswer(response *http.Response) (Answer, error) {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return Answer{}, err
	}

	a := Answer{}
	err = json.Unmarshal(body, &a)
	a.HTTPStatus = response.StatusCode
	a.Raw = string(body)
	return a, err
}

// Unavailable posts an order, and expects 503 with this error code.
func (s *Service) Unavailable(body, code string) {
	s.T.Helper()
	a := s.MustPost("/v1/orders", body, http.StatusServiceUnavailable)
	if a.Code != code {
		s.T.Errorf("got code %s (%s), want %s", a.Code, a.Detail, code)
	}
}

// AwaitDelivery waits until the transaction is delivered.
func (s *Service) AwaitDelivery(id string) Answer {
	s.T.Helper()

	var a Answer
	await.Success(s.T, RecoverLimit, func() (err error) {
		a, err = s.Get(id)
		if err == nil && a.Delivery != "delivered" {
			err = fmt.Errorf("%s is %s", id, a.Raw)
		}
		return err
	})

	return a
}
