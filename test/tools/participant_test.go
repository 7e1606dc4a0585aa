package tools

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/mariadb"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const (
	goParticipant   = "../../examples/participant-go"
	javaParticipant = "../../examples/participant-java/Participant.java"
)

// participantDB is the participant's own database.
type participantDB struct {
	*sql.DB
	goURL, javaURL string
	numbered       bool
}

func (d participantDB) exec(t *testing.T, query string) {
	t.Helper()
	if _, err := d.ExecContext(t.Context(), query); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}

func (d participantDB) balance(t *testing.T) (n int) {
	t.Helper()
	if err := d.QueryRowContext(t.Context(), `SELECT balance FROM accounts WHERE name = 'ann'`).Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}

// hasLockWaiter returns an error unless a session waits for a lock.
func (d participantDB) hasLockWaiter(ctx context.Context) error {
	query := `show status like 'Innodb_row_lock_current_waits'`
	if d.numbered {
		query = `SELECT 'waits', count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock'`
	}

	var name string
	var waits int
	if err := d.QueryRowContext(ctx, query).Scan(&name, &waits); err != nil {
		return err
	}
	if waits == 0 {
		return errors.New("no session waits for a lock")
	}

	return nil
}

func newPostgres(t *testing.T) participantDB {
	t.Helper()

	address := stacktest.NewDatabase(t)
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}

	password, _ := u.User.Password()
	query := url.Values{"user": {u.User.Username()}, "password": {password}, "sslmode": {"disable"}}

	return openParticipantDB(t, "pgx", address, participantDB{
		goURL:    address,
		javaURL:  "jdbc:postgresql://" + u.Host + u.Path + "?" + query.Encode(),
		numbered: true,
	})
}

func newMariaDB(t *testing.T) participantDB {
	t.Helper()
	address := mariadb.Start(t)
	return openParticipantDB(t, "mysql", "root@tcp("+address+")/shop", participantDB{
		goURL:   "mysql://root@tcp(" + address + ")/shop",
		javaURL: "jdbc:mariadb://" + address + "/shop?user=root&sslMode=disable",
	})
}

func openParticipantDB(t *testing.T, driver, dsn string, d participantDB) participantDB {
	t.Helper()

	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	d.DB = db
	await.Success(t, time.Minute, func() error { return db.PingContext(t.Context()) })

	tables, err := os.ReadFile(goParticipant + "/tables.sql")
	if err != nil {
		t.Fatal(err)
	}
	for statement := range strings.SplitSeq(string(tables), ";") {
		if strings.TrimSpace(statement) != "" {
			d.exec(t, statement)
		}
	}
	d.exec(t, `INSERT INTO accounts VALUES ('ann', 1000)`)

	return d
}

// frontProxy is a proxy between the participant and the service.
type frontProxy struct {
	mu       sync.Mutex
	onPath   map[string]func() // called before a request to this path is forwarded
	onAnswer map[string]func() // called before the answer to a request with this id is returned
}

func (b *frontProxy) handler(target string) http.Handler {
	u, err := url.Parse(target)
	if err != nil {
		panic(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(u)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.mu.Lock()
		before := b.onPath[r.URL.Path]
		b.mu.Unlock()
		if before != nil {
			before()
		}

		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		var request struct {
			ID string `json:"id"`
		}
		_ = json.Unmarshal(body, &request)

		recorded := httptest.NewRecorder()
		proxy.ServeHTTP(recorded, r)

		b.mu.Lock()
		after := b.onAnswer[request.ID]
		b.mu.Unlock()
		if after != nil {
			after()
		}

		for name, values := range recorded.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(recorded.Code)
		_, _ = w.Write(recorded.Body.Bytes())
	})
}

// TestParticipants runs the participants of examples/participant-go and
// examples/participant-java on PostgreSQL and MariaDB. They die after their
// COMMIT and before they tell the service. The service asks them before they
// have begun and while they work, and some of their decisions are too late. In
// the end, consumers see exactly the transactions that are committed in the
// participants' databases.
func TestParticipants(t *testing.T) {
	t.Parallel()

	binary := filepath.Join(t.TempDir(), "participant")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", binary, ".")
	build.Dir = goParticipant
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the example: %v\n%s", err, out)
	}

	for language, command := range map[string]func(t *testing.T) []string{
		"go": func(*testing.T) []string { return []string{binary} },
		"java": func(t *testing.T) []string {
			classes, err := devstack.Classpath(t.Context(), "participant-42.7.15-4.0.0-2.0.67",
				func(step string) { t.Log(step) },
				devstack.Artifact{Group: "org.postgresql", Name: "postgresql", Version: "42.7.15"},
				devstack.Artifact{Group: "org.mariadb.jdbc", Name: "mariadb-java-client", Version: "4.0.0"},
				devstack.Artifact{Group: "com.alibaba.fastjson2", Name: "fastjson2", Version: "2.0.67"})
			if err != nil {
				t.Fatal(err)
			}
			return []string{"java", "-XX:TieredStopAtLevel=1", "-cp", classes, javaParticipant}
		},
	} {
		for database, open := range map[string]func(*testing.T) participantDB{
			"PostgreSQL": newPostgres,
			"MariaDB":    newMariaDB,
		} {
			t.Run(language+" on "+database, func(t *testing.T) {
				t.Parallel()
				runParticipant(t, language, command(t), open(t))
			})
		}
	}
}

func runParticipant(t *testing.T, language string, command []string, db participantDB) {
	e := servicetest.NewEnv(t)
	address := servicetest.FreeAddress(t)
	_, port, _ := net.SplitHostPort(address)

	checks := &frontProxy{onPath: make(map[string]func())}
	checkServer := httptest.NewServer(checks.handler("http://" + address))
	defer checkServer.Close()

	e.Config = e.WriteConfig(fmt.Sprintf(`
topics: {%[1]s: {selector: {type: hash}}}
kinds:
  payment.external:
    topic: %[1]s
    local:
      external:
        check_url: %[2]s/check
        secret: {env: WEBHOOK_SECRET}
        expires_after: 1h
        check_after: 1s
        check_every: 1s
`, e.Topic, checkServer.URL))
	s := e.Start("WEBHOOK_SECRET="+servicetest.WebhookSecret, "TXSVC_CHECK_URL_ALLOW=127.0.0.1").Ready()

	b := &frontProxy{onPath: make(map[string]func()), onAnswer: make(map[string]func())}
	front := httptest.NewServer(b.handler(s.URL))
	defer front.Close()

	var participant *exec.Cmd
	start := func(within time.Duration) {
		listen := address
		database := db.goURL
		grace := within.String()
		if language == "java" {
			listen = port
			database = db.javaURL
			grace = fmt.Sprint(within.Milliseconds())
		}

		participant = exec.Command(command[0], command[1:]...) //nolint:gosec // the example
		participant.Env = append(os.Environ(), "LISTEN="+listen, "DATABASE="+database, "TXSVC_URL="+front.URL,
			"WEBHOOK_SECRET="+servicetest.WebhookSecret, "GRACE="+grace)
		participant.Stderr = t.Output()
		if err := participant.Start(); err != nil {
			t.Fatal(err)
		}

		await.Success(t, time.Minute, func() error {
			c, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
			if err == nil {
				_ = c.Close()
			}
			return err
		})
	}
	kill := func() {
		_ = participant.Process.Kill()
		_ = participant.Wait()
	}

	start(time.Hour) // a new process begins its first payment slowly, and no check may roll it back meanwhile
	defer func() { kill() }()

	pay := func(id string, amount int) (status int, state string) {
		body := fmt.Sprintf(`{"id": %q, "account": "ann", "amount": %d}`, id, amount)
		r, err := http.NewRequestWithContext(context.WithoutCancel(t.Context()), http.MethodPost,
			"http://"+address+"/payments", strings.NewReader(body))
		if err != nil {
			return 0, err.Error()
		}

		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return 0, err.Error()
		}
		defer func() { _ = response.Body.Close() }()

		var a struct {
			State string `json:"state"`
		}
		_ = json.NewDecoder(response.Body).Decode(&a)
		return response.StatusCode, a.State
	}

	want := func(what string, status int, state string, wantStatus int, wantState string) {
		t.Helper()
		if status != wantStatus || state != wantState {
			t.Errorf("%s: got %d %s, want %d %s", what, status, state, wantStatus, wantState)
		}
	}

	awaitState := func(id, state string) {
		t.Helper()
		await.Success(t, time.Minute, func() error {
			if a, err := s.Get(id); err != nil || a.State != state {
				return fmt.Errorf("%s is %s (%w), want %s", id, a.State, err, state)
			}
			return nil
		})
	}

	// Without its table, the participant must not answer "unknown", because that
	// answer ends an expired transaction.
	db.exec(t, `ALTER TABLE txsvc_barrier RENAME TO unreadable`)
	s.MustPost("/v1/transactions", `{"kind": "payment.external", "id": "unreadable", "shard_key": "ann", "payload": {}}`,
		http.StatusCreated)
	s.AwaitMetric(`txsvc_check_url_calls_total{kind="payment.external",result="status"`, 1)
	s.MustPost("/v1/transactions/unreadable/rollback", ``, http.StatusOK)
	db.exec(t, `ALTER TABLE unreadable RENAME TO txsvc_barrier`)

	status, state := pay("paid", 100)
	want("a payment", status, state, http.StatusCreated, "committed")
	status, state = pay("paid", 100)
	want("the payment again", status, state, http.StatusOK, "committed")
	status, state = pay("PAID", 5)
	want("an id that differs in its case alone", status, state, http.StatusCreated, "committed")

	// A payment fails for lack of money. Before its rollback reaches the
	// service, the request is repeated and finds enough money.
	const rollbackPath = "/v1/transactions/too-much/rollback"
	b.mu.Lock()
	b.onPath[rollbackPath] = func() {
		b.mu.Lock()
		delete(b.onPath, rollbackPath)
		b.mu.Unlock()

		for _, change := range []string{"+", "-"} {
			update := `UPDATE accounts SET balance = balance ` + change + ` 5000 WHERE name = 'ann'`
			if _, err := db.ExecContext(t.Context(), update); err != nil {
				t.Error(err)
			}
			if change == "+" {
				status, state := pay("too-much", 5000)
				want("a payment whose first try had no funds", status, state, http.StatusConflict, "rolled_back")
			}
		}
	}
	b.mu.Unlock()

	status, state = pay("too-much", 5000)
	want("a payment without funds", status, state, http.StatusConflict, "rolled_back")

	// The participant dies after its COMMIT, before it tells the service.
	died := make(chan struct{})
	b.mu.Lock()
	b.onPath["/v1/transactions/dies/commit"] = func() {
		kill()
		close(died)
	}
	b.mu.Unlock()

	_, _ = pay("dies", 10)
	select {
	case <-died:
	case <-time.After(time.Minute):
		t.Fatal("it has not told that it committed")
	}

	b.mu.Lock()
	clear(b.onPath)
	b.mu.Unlock()
	start(time.Second)
	awaitState("dies", "committed")

	// The participant begins its work only after it has answered the service's
	// question with a rollback, so it must not commit.
	b.mu.Lock()
	b.onAnswer["late"] = func() { awaitState("late", "rolled_back") }
	b.mu.Unlock()
	status, state = pay("late", 20)
	want("a payment that begins too late", status, state, http.StatusConflict, "rolled_back")

	// The service asks while the participant's transaction is running. The
	// question must not cause a rollback.
	locked, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = locked.ExecContext(t.Context(), `UPDATE accounts SET balance = balance WHERE name = 'ann'`)
	if err != nil {
		t.Fatal(err)
	}

	// Hold the question until that transaction has begun, which may take longer
	// than the grace.
	checks.mu.Lock()
	checks.onPath["/check"] = sync.OnceFunc(func() {
		if err := await.Poll(time.Minute, func() error { return db.hasLockWaiter(t.Context()) }); err != nil {
			t.Error(err)
		}
	})
	checks.mu.Unlock()

	slow := make(chan string, 1)
	go func() {
		status, state := pay("slow", 30)
		slow <- fmt.Sprint(status, " ", state)
	}()

	awaitState("slow", "prepared")
	await.Success(t, time.Minute, func() error { // until the participant has answered a question
		if a, err := s.Get("slow"); err != nil || !strings.Contains(a.Raw, `"undecided"`) {
			return fmt.Errorf("no check was answered: %s (%w)", a.Raw, err)
		}
		return nil
	})

	if err := locked.Rollback(); err != nil {
		t.Fatal(err)
	}
	if got := <-slow; got != "201 committed" {
		t.Errorf("a slow payment: got %s, want 201 committed", got)
	}

	if got := db.balance(t); got != 1000-100-5-10-30 {
		t.Errorf("the balance is %d, want %d", got, 1000-100-5-10-30)
	}

	await.Success(t, time.Minute, func() error {
		var ids []string
		for id, messages := range e.Visible() {
			if len(messages) != 1 {
				return fmt.Errorf("%s has %d messages", id, len(messages))
			}
			ids = append(ids, id)
		}

		slices.Sort(ids)
		if !slices.Equal(ids, []string{"PAID", "dies", "paid", "slow"}) {
			return fmt.Errorf("the messages of %v are visible", ids)
		}
		return nil
	})
}
