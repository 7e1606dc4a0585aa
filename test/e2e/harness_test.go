package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// cleanups run after all tests.
var (
	cleanupMu sync.Mutex
	cleanups  []func()
)

func atEnd(f func()) {
	cleanupMu.Lock()
	defer cleanupMu.Unlock()
	cleanups = append(cleanups, f)
}

func cleanUp() {
	for _, f := range cleanups {
		f()
	}
}

// binary builds the service once.
var binary = builtOnce("github.com/txsvc/txsvc/cmd/txsvc")

// builtOnce returns a function that builds a program at its first call, and returns its path. The program has failpoints, which no
// released binary has.
func builtOnce(pkg string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		dir, err := os.MkdirTemp("", "txsvc-e2e-*")
		if err != nil {
			return "", err
		}
		atEnd(func() { _ = os.RemoveAll(dir) })
		path := filepath.Join(dir, filepath.Base(pkg))
		return path, build(path, "-tags", "failpoints", pkg)
	})
}

// build builds a program without the race detector, which would double the service's CPU time. The packages' own tests and the
// fault suite look for races.
func build(path string, args ...string) error {
	all := []string{"build", "-race=false", "-toolexec=", "-o", path}
	if out, err := exec.Command("go", append(all, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

const (
	queues       = 4
	readyTimeout = 30 * time.Second
)

const (
	// roomyTiming lengthens the service's shortest deadlines, which a busy machine would trip. It also lengthens the interval at which
	// each new replica looks for published messages in its first 10 s, because most tests publish none.
	roomyTiming = "HeadWithin=2s,RefreshWithin=2s,PublishedEvery=100ms"
	// shortLease is for tests that kill the service and leave the broker alone. A dead process's rows then wait 6 s instead of 12.
	shortLease = ",ArriveWithin=1500ms,BrokerQueue=800ms"
)

// env is the environment of one test: its own database, topic, producer group and configuration.
type env struct {
	t           *testing.T
	databaseURL string
	nameservers []string
	group       string
	topic       string
	config      string
	transport   string
	timing      string // changes of txn.Timing, in the form of TXSVC_TEST_TIMING
	copies      bool   // a message may be visible more than once
	binary      string // empty: the binary of cmd/txsvc
	mq          *remoting.Client
	db          *pgxpool.Pool
}

// newEnv returns an environment on the shared stack.
func newEnv(t *testing.T) *env {
	t.Helper()
	return newEnvOn(t, stacktest.NewMigrated(t), stacktest.Shared(t).Nameservers)
}

// newEnvMigrating returns an environment on a database that still has to be migrated.
func newEnvMigrating(t *testing.T, databaseURL string, nameservers []string) *env {
	t.Helper()
	if err := migrations.Up(t.Context(), databaseURL, migrations.Core, migrations.Example); err != nil {
		t.Fatal(err)
	}
	return newEnvOn(t, databaseURL, nameservers)
}

func newEnvOn(t *testing.T, databaseURL string, nameservers []string) *env {
	t.Helper()
	name := "t" + strings.ReplaceAll(uuid.NewString(), "-", "")[:12]
	e := &env{
		t: t, databaseURL: databaseURL, nameservers: nameservers, group: "g-" + name, topic: "orders-" + name, transport: "native", timing: roomyTiming,
	}
	e.connect(remoting.Config{})
	if err := e.mq.Admin().CreateTopic(t.Context(), e.topic, queues); err != nil {
		t.Fatal(err)
	}
	e.config = e.writeConfig(fmt.Sprintf(`
kinds:
  order.create:
    path: /v1/orders
    topic: %[1]s
    tag: created
    local: {handler: orders}
  payment.capture:
    topic: %[1]s
    local:
      sql: |
        INSERT INTO payments (id, order_id, amount_minor, currency)
        VALUES (@id, @payload->>'order_id', (@payload->'amount_minor')::bigint, @payload->>'currency')
        RETURNING id, amount_minor
  slow:
    topic: %[1]s
    timeout: 20s
    local:
      sql: |
        SELECT pg_advisory_xact_lock(hashtext(@shard_key))
`, e.topic))
	return e
}

// connect opens the connections with which the test itself looks at the database and the brokers.
func (e *env) connect(reader remoting.Config) {
	e.t.Helper()
	t, ctx := e.t, e.t.Context()
	var err error
	if e.db, err = pgxpool.New(ctx, e.databaseURL); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.db.Close)
	reader.Nameservers, reader.Group = e.nameservers, "reader-"+e.group
	reader.DialTimeout, reader.ReplyTimeout = readyTimeout, readyTimeout // a broker that has just started answers slowly on a busy machine
	e.mq, err = remoting.New(reader)
	if err != nil {
		t.Fatal(err)
	}
	if err := e.mq.Start(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.mq.Close(context.Background()) })
}

func (e *env) writeConfig(text string) string {
	path := filepath.Join(e.t.TempDir(), "txsvc.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		e.t.Fatal(err)
	}
	return path
}

// service is a running txsvc.
type service struct {
	t    *testing.T
	url  string
	cmd  *exec.Cmd
	log  *logBuffer
	done chan struct{} // closed when the process has ended
}

// logBuffer stores the log of the process, and finds the service's address in it.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
	addr chan string
	told bool
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text.Write(p)
	if !b.told {
		if _, rest, ok := strings.Cut(b.text.String(), `"msg":"serving","address":"`); ok {
			if addr, _, ok := strings.Cut(rest, `"`); ok {
				b.told = true
				b.addr <- addr
			}
		}
	}
	return len(p), nil
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// start starts the service and waits until it accepts requests. extra has more variables in the form NAME=value.
func (e *env) start(extra ...string) *service {
	e.t.Helper()
	path, err := e.binary, error(nil)
	if path == "" {
		path, err = binary()
	}
	if err != nil {
		e.t.Fatal(err)
	}
	s := &service{t: e.t, cmd: exec.Command(path, "serve"), log: &logBuffer{addr: make(chan string, 1)}, done: make(chan struct{})}
	s.cmd.Env = append(os.Environ(),
		"TXSVC_LISTEN=127.0.0.1:0", "TXSVC_DRAIN_DELAY=0s", "TXSVC_DATABASE_URL="+e.databaseURL, "TXSVC_NAMESERVERS="+strings.Join(e.nameservers, ","),
		"TXSVC_ROCKETMQ_GROUP="+e.group, "TXSVC_CONFIG="+e.config, "TXSVC_ROCKETMQ_TRANSPORT="+e.transport, "GORACE=halt_on_error=1",
		"TXSVC_TEST_TIMING="+e.timing)
	s.cmd.Env = append(s.cmd.Env, extra...)
	s.cmd.Stderr = s.log
	// Linux shares the cores among sessions, and each server of the stack has its own. An orphan ends when it logs to the closed pipe.
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := s.cmd.Start(); err != nil {
		e.t.Fatal(err)
	}
	go func() { _ = s.cmd.Wait(); close(s.done) }()
	e.t.Cleanup(func() {
		s.kill()
		if e.t.Failed() {
			size := 1200 // long logs bury the other failures of a run
			if testing.Verbose() {
				size = 8000
			}
			e.t.Logf("log of the service:\n%s", tail(s.log.String(), size))
		}
	})
	select {
	case addr := <-s.log.addr:
		s.url = "http://" + addr
	case <-s.done:
		e.t.Fatalf("the service ended: %s", s.log)
	case <-time.After(readyTimeout):
		e.t.Fatalf("the service did not begin to serve: %s", s.log)
	}
	return s
}

func tail(s string, n int) string { return s[max(0, len(s)-n):] }

// awaitLog waits until the log has the text at least this often, and returns how often. A record can arrive after the answer or the
// row that it is about.
func (s *service) awaitLog(text string, least int) (got int) {
	s.t.Helper()
	await.Success(s.t, readyTimeout, func() error {
		if got = strings.Count(s.log.String(), text); got < least {
			return fmt.Errorf("got %q %d times in the log, want %d", text, got, least)
		}
		return nil
	})
	return got
}

// ready waits until /readyz answers 200.
func (s *service) ready() *service {
	s.t.Helper()
	var last string
	await.Success(s.t, readyTimeout, func() error {
		response, err := http.Get(s.url + "/readyz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		last = string(body)
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("/readyz: %d %s", response.StatusCode, last)
		}
		return err
	})
	return s
}

const (
	stopSignal = syscall.SIGSTOP
	contSignal = syscall.SIGCONT
)

func (s *service) signal(sig syscall.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
	if sig == stopSignal {
		await.Success(s.t, readyTimeout, s.stands)
	}
}

// stands returns an error until SIGSTOP has stopped every thread. On a loaded machine, some threads run on for a while.
func (s *service) stands() error {
	stats, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", s.cmd.Process.Pid))
	if err != nil {
		return err
	}
	for _, name := range stats {
		stat, err := os.ReadFile(name)
		if err != nil {
			continue // the thread has ended
		}
		if _, rest, _ := strings.Cut(string(stat), ") "); !strings.HasPrefix(rest, "T") {
			return fmt.Errorf("a thread still runs: %s", stat)
		}
	}
	return nil
}

func (s *service) kill() {
	_ = s.cmd.Process.Signal(syscall.SIGCONT)
	_ = s.cmd.Process.Kill()
	<-s.done
}

// awaitDeath waits until a failpoint has killed the process.
func (s *service) awaitDeath() {
	s.t.Helper()
	select {
	case <-s.done:
	case <-time.After(30 * time.Second):
		s.t.Fatal("the process did not die at its failpoint: fewer requests came to it than planned")
	}
}

// stop stops the service like an operator, and fails the test unless it exits without an error.
func (s *service) stop() {
	s.t.Helper()
	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-s.done:
		if !s.cmd.ProcessState.Success() {
			s.t.Errorf("the service ended with %s\n%s", s.cmd.ProcessState, tail(s.log.String(), 3000))
		}
	case <-time.After(30 * time.Second):
		s.t.Fatal("the service did not end on SIGTERM")
	}
}

// answer is a response of the API.
type answer struct {
	HTTPStatus int
	ID         string          `json:"id"`
	State      string          `json:"state"`
	ExpiresAt  time.Time       `json:"expires_at"`
	Delivery   string          `json:"delivery"`
	MessageID  string          `json:"message_id"`
	Queue      queue           `json:"queue"`
	Result     json.RawMessage `json:"result"`
	Replayed   bool            `json:"replayed"`
	Messages   []struct {
		ID    string `json:"id"`
		Queue queue  `json:"queue"`
	} `json:"messages"`
	Code   string `json:"code"`
	Detail string `json:"detail"`
	Raw    string `json:"-"`
}

type queue struct {
	Broker string `json:"broker"`
	ID     int    `json:"id"`
}

// order returns the body of a request for an order.
func order(id, shardKey string) string {
	idField := ""
	if id != "" {
		idField = fmt.Sprintf(`"id": %q, `, id)
	}
	return fmt.Sprintf(`{%s"shard_key": %q, "payload": {"customer": %q, "currency": "EUR", "items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}`,
		idField, shardKey, shardKey)
}

// posting posts a transaction in the background. The channel gets its answer.
func (s *service) posting(body string) <-chan answer {
	done := make(chan answer, 1)
	go func() {
		a, err := s.post("/v1/transactions", body)
		if err != nil {
			s.t.Error(err)
		}
		done <- a
	}()
	return done
}

// post sends a POST. A failed connection or an answer that openapi.yaml does not allow is an error; a 4xx or 5xx status is not.
func (s *service) post(path, body string) (answer, error) {
	client := &http.Client{Timeout: 2 * time.Minute}
	response, err := client.Post(s.url+path, "application/json", strings.NewReader(body))
	if err != nil {
		return answer{}, err
	}
	return read(response)
}

func (s *service) get(id string) (answer, error) {
	response, err := http.Get(s.url + "/v1/transactions/" + id)
	if err != nil {
		return answer{}, err
	}
	return read(response)
}

// read returns the answer, and an error if openapi.yaml does not allow it.
func read(response *http.Response) (answer, error) {
	a, err := decode(response)
	if a.HTTPStatus != 0 {
		if wrong := checkContract(response, []byte(a.Raw)); wrong != nil {
			return answer{}, wrong
		}
	}
	return a, err
}

func decode(response *http.Response) (answer, error) {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return answer{}, err
	}
	a := answer{}
	err = json.Unmarshal(body, &a)
	a.HTTPStatus, a.Raw = response.StatusCode, string(body)
	return a, err
}

func (s *service) mustPost(path, body string, status int) answer {
	s.t.Helper()
	a, err := s.post(path, body)
	if err != nil {
		s.t.Fatal(err)
	}
	if a.HTTPStatus != status {
		s.t.Fatalf("POST %s: got %d %s, want %d", path, a.HTTPStatus, a.Raw, status)
	}
	return a
}

// visible reads the whole topic, and returns its messages by transaction id. It retries, because it may first have to connect to
// a broker that has just restarted.
func (e *env) visible() map[string][]remoting.Message {
	e.t.Helper()
	var found map[string][]remoting.Message
	await.Success(e.t, 30*time.Second, func() (err error) {
		found, err = e.readTopic()
		return err
	})
	return found
}

func (e *env) readTopic() (map[string][]remoting.Message, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	found := make(map[string][]remoting.Message)
	route, err := e.mq.RefreshRoute(ctx, e.topic)
	if err != nil {
		return nil, err
	}
	for _, q := range route.Queues {
		for id := range q.Read {
			if err := e.readQueue(ctx, q.Broker, id, found); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

func (e *env) readQueue(ctx context.Context, broker string, id int, into map[string][]remoting.Message) error {
	end, err := e.mq.Reader().MaxOffset(ctx, broker, e.topic, id)
	if err != nil {
		return err
	}
	for offset := int64(0); offset < end; {
		result, err := e.mq.Reader().Pull(ctx, broker, "reader", e.topic, id, offset, 32, 0)
		if err != nil {
			return err
		}
		if len(result.Messages) == 0 && result.NextOffset <= offset {
			return errors.New("a queue ends before its end")
		}
		for _, m := range result.Messages {
			txID := m.Properties.Get("TX_ID")
			into[txID] = append(into[txID], m)
		}
		offset = result.NextOffset
	}
	return nil
}

// committed returns the delivery state of each committed row, by id. It also checks that each row has its order, and each order
// its row.
func (e *env) committed() map[string]string {
	e.t.Helper()
	rows, err := e.db.Query(context.Background(), `SELECT coalesce(t.id, o.id), coalesce(t.state, 'no row'), coalesce(t.delivery, ''), o.id IS NOT NULL
		FROM (SELECT * FROM txsvc.current WHERE kind = 'order.create') t FULL JOIN orders o ON o.id = t.id`)
	if err != nil {
		e.t.Fatal(err)
	}
	defer rows.Close()
	found := make(map[string]string)
	for rows.Next() {
		var id, state, delivery string
		var business bool
		if err := rows.Scan(&id, &state, &delivery, &business); err != nil {
			e.t.Fatal(err)
		}
		if business != (state == "committed") {
			e.t.Errorf("transaction %s: state %s, order there: %t", id, state, business)
		}
		if state == "committed" {
			found[id] = delivery
		}
	}
	if err := rows.Err(); err != nil {
		e.t.Fatal(err)
	}
	return found
}
