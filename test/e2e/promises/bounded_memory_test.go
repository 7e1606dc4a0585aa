//go:build full || long

package promises

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/util/quota"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// peakMiB returns the most memory that the service has had so far.
func peakMiB(s *servicetest.Service) int {
	s.T.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Cmd.Process.Pid))
	if err != nil {
		s.T.Fatal(err)
	}

	kib, _ := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	return kib >> 10
}

// TestBoundedMemoryOfFurtherMessages (promise P10): a text for 1,000 recipients is in
// memory once, whether the request is accepted or refused. A page ends early if
// its transactions have many messages, and the next page continues there.
func TestBoundedMemoryOfFurtherMessages(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
topics: {%[1]s: {}, unsent-%[1]s: {}}
kinds:
  mail: {topic: %[1]s, timeout: 1m, local: {sql: select 1}, messages: [{topic: unsent-%[1]s, each: /payload/to, shard_key: /item, body: /payload/text}]}
  keyed: {topic: %[1]s, local: {sql: select 1}, messages: [{topic: unsent-%[1]s, each: /payload/to, shard_key: /payload/text}]}
`, e.Topic))

	s := e.Start() // never ready: the topic of the further messages is missing, which spares the broker 400 MB
	await.Success(t, servicetest.ReadyTimeout, func() error {
		if _, text := s.Page("/readyz"); strings.Count(text, `"ok":false`) != 1 || !strings.Contains(text, "unsent-") {
			return fmt.Errorf("got %s, want only the missing topic", text)
		}
		return nil
	})

	post := func(kind, id string, size, status int) servicetest.Answer {
		return s.MustPost("/v1/transactions",
			fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "k", "payload": {"to": [%s1], "text": "%s"}}`,
				kind, id, strings.Repeat("1,", 999), strings.Repeat("x", size)), status)
	}

	post("mail", "mail-0", 400_000, http.StatusCreated)
	for kind, want := range map[string]string{
		"mail":  "can have 512 MiB together",
		"keyed": "shard key have 2000000 bytes",
	} {
		if a := post(kind, "refused", 2_000_000, http.StatusBadRequest); !strings.Contains(a.Raw, want) {
			t.Errorf("%s: got %.500s, want %q", kind, a.Raw, want)
		}
	}

	t.Logf("peak: %d MiB", peakMiB(s))
	if got := peakMiB(s); got > 200 {
		t.Errorf("got a peak of %d MiB, want at most 200", got)
	}

	for i := range 4 {
		post("mail", fmt.Sprint("mail-", i+1), 1, http.StatusCreated)
	}

	var pages []string
	for cursor := ""; len(pages) < 10; {
		var page struct {
			Items []struct {
				ID       string
				Messages []struct{}
			}
			Next string `json:"next_cursor"`
		}
		status, text := s.Page("/v1/transactions?kind=mail" + cursor)
		if status != http.StatusOK || json.Unmarshal([]byte(text), &page) != nil {
			t.Fatalf("got %d %.200s, want a page", status, text)
		}

		pages = append(pages, "")
		for _, item := range page.Items {
			pages[len(pages)-1] += fmt.Sprintf("%s:%d ", item.ID, len(item.Messages))
		}

		if page.Next == "" {
			break
		}
		cursor = "&cursor=" + page.Next
	}

	got := strings.Join(pages, "| ")
	want := "mail-4:1001 mail-3:1001 | mail-2:1001 mail-1:1001 | mail-0:1001 "
	if got != want {
		t.Errorf("got the pages %q, want %q", got, want)
	}
}

// TestBoundedMemoryOfManyValues (promise P10): parsing takes many times the size
// of a text with very many values. Requests of each such shape come at once, and
// the process stays within its quotas.
func TestBoundedMemoryOfManyValues(t *testing.T) {
	t.Parallel()

	const digits = "!#$%&()*+-./;<=>?@^|0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	names := make([]string, 480_000)
	for i := range names {
		names[i] = fmt.Sprintf(`"%c%c%c":0`, digits[i%80], digits[i/80%80], digits[i/80/80])
	}
	object := "{" + strings.Join(names, ",") + "}"
	array := func(item string) string { return "[" + strings.Repeat(item+",", 3_800_000/(len(item)+1)) + item + "]" }
	properties := strings.ReplaceAll(strings.Join(names[:500], ","), ":0", `:"x"`)
	labeled := `{"body":1,"properties":{` + properties + "}}"

	const submit, send = "/v1/transactions", "/v1/messages"
	transaction := func(kind, payload string) string {
		return `{"kind":"` + kind + `","shard_key":"k","payload":` + payload + "}"
	}
	message := func(rest string) string { return `{"topic":"TOPIC","shard_key":"k",` + rest + "}" }

	for _, tc := range []struct {
		name, path, body string
		requests, status int
	}{
		{"names", submit, transaction("plain", object), 60, http.StatusCreated},
		{"names with a schema", submit, transaction("checked", object), 16, http.StatusCreated},
		{"nesting with a schema", submit, transaction("checked", array("[[[[[[[[]]]]]]]]")), 6, http.StatusCreated},
		{"wrong items", submit, transaction("checked", array("0")), 3, http.StatusBadRequest},
		{"names in a message", send, message(`"body":` + object), 30, http.StatusCreated},
		{"properties", send, message(`"batch":` + array(labeled)), 24, http.StatusCreated},
	} {
		t.Run(tc.name, func(t *testing.T) { // one at a time, to spare the machine's memory
			e := servicetest.NewEnv(t)
			e.Config = e.WriteConfig(fmt.Sprintf(`
topics: {%[1]s: {}}
kinds:
  plain: {topic: %[1]s, timeout: 1m, local: {sql: select 1}}
  checked: {topic: %[1]s, timeout: 1m, local: {sql: select 1}, schema: schema.json}
`, e.Topic))

			schema := filepath.Join(filepath.Dir(e.Config), "schema.json")
			if err := os.WriteFile(schema, []byte(`{"items": {"type": "array"}}`), 0o600); err != nil {
				t.Fatal(err)
			}
			s := e.Start("GOGC=", "GOMEMLIMIT=").Ready()

			body := strings.Replace(tc.body, "TOPIC", e.Topic, 1)
			statuses := make([]int, tc.requests)
			var wg sync.WaitGroup
			for i := range statuses {
				wg.Go(func() {
					a, err := s.Post(tc.path, body)
					if err != nil {
						t.Error(err)
					}
					statuses[i] = a.HTTPStatus
				})
			}
			wg.Wait()

			statuses = slices.DeleteFunc(statuses, func(status int) bool { return status == http.StatusServiceUnavailable })
			t.Logf("peak: %d MiB; %d of %d requests found room", peakMiB(s), len(statuses), tc.requests)
			if got := slices.Compact(statuses); !slices.Equal(got, []int{tc.status}) {
				t.Errorf("got the statuses %v besides 503, want %d", got, tc.status)
			}
			if got, limit := peakMiB(s), quota.Heap>>20; got > limit {
				t.Errorf("got a peak of %d MiB, want at most %d", got, limit)
			}
		})
	}
}
