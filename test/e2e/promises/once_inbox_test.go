//go:build full || long

package promises

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestConsumerInbox runs the consumers of examples/consumer-inbox, and kills
// them several times. Each order is booked once, in the order of its key. An
// order that cannot be booked is set aside together with the later ones of its
// key, until somebody has fixed the cause. The rows of another group in the
// same tables make no difference.
func TestConsumerInbox(t *testing.T) {
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "consumer-inbox")
	build := await.Command(t, "go", "build", "-o", binary, ".")
	build.Dir = e2e.InboxExample
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the example: %v\n%s", err, out)
	}

	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	for name, program := range map[string]func(t *testing.T, database string) []string{
		"go": func(_ *testing.T, database string) []string {
			return []string{binary, strings.Join(e.Nameservers, ","), e.Topic, e.Group + "-inbox-go", database}
		},
		"java": func(t *testing.T, database string) []string { return javaInbox(e, t, database) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			consumeInto(e, t, s, name, binary, program)
		})
	}
}

// javaInbox returns the command of the Java consumer. Its first connections to
// the name server break, because Java's client does not try again at its start.
func javaInbox(e *servicetest.Env, t *testing.T, database string) []string {
	t.Helper()

	nameserver := e2e.NewNetwork(t, e.Nameservers[0], nil)
	nameserver.RefuseNext(5)

	driver, database := e2e.JDBC(t, database)
	return []string{
		"java", "-XX:TieredStopAtLevel=1", "-Duser.home=" + t.TempDir(), "-cp",
		stacktest.Shared(t).Classpath + ":" + driver, e2e.InboxExample + "/Inbox.java",
		nameserver.Addr(), e.Topic, e.Group + "-inbox-java", database,
	}
}

// otherGroup has set two of the orders aside.
const otherGroup = `
	INSERT INTO inbox_aside (consumer_group, tx_id, shard_key, body, reason) VALUES
		('other', '%[1]s-c0-8', '%[1]s-c0', '{"customer": "%[1]s-c0"}', 'failed'),
		('other', '%[1]s-c1-0', '%[1]s-c1', '{"customer": "%[1]s-c1"}', 'failed')`

// consumeInto posts orders, and runs a consumer that stores the whole topic in
// its own database.
func consumeInto(
	e *servicetest.Env,
	t *testing.T,
	s *servicetest.Service,
	name, binary string,
	program func(t *testing.T, database string) []string,
) {
	database := stacktest.NewDatabase(t)
	db, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close(context.WithoutCancel(t.Context())) }()

	tables := manual.Text(t, e2e.InboxFile) + manual.Text(t, e2e.InboxExample+"/inbox.sql")
	if _, err := db.Exec(t.Context(), tables); err != nil {
		t.Fatal(err)
	}
	if _, err := db.Exec(t.Context(), fmt.Sprintf(otherGroup, name)); err != nil {
		t.Fatal(err)
	}

	group := e.Group + "-inbox-" + name
	inbox := `FROM txsvc_inbox.messages WHERE consumer_group = '` + group + `'`
	aside := `FROM inbox_aside WHERE consumer_group = '` + group + `'`
	args := program(t, database)

	start := func() *exec.Cmd {
		cmd := exec.Command(args[0], args[1:]...) //nolint:gosec // runs the example consumer
		cmd.Stdout = os.Stderr
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return cmd
	}

	kill := func(cmd *exec.Cmd) {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}

	count := func(sql string) (n int) {
		if err := db.QueryRow(t.Context(), sql).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}

	awaitCount := func(what, sql string, atLeast int) {
		t.Helper()
		await.Success(t, time.Minute, func() error {
			if n := count(sql); n < atLeast {
				return fmt.Errorf("%d %s, want %d", n, what, atLeast)
			}
			return nil
		})
	}

	const customers, each = 4, 8
	var posted []string // message ids
	post := func(customer string, n, amount int) {
		id := fmt.Sprintf("%s-%s-%d", name, customer, n)
		a := s.MustPost("/v1/orders", fmt.Sprintf(
			`{"id": %q, "shard_key": %q, `+
				`"payload": {"customer": %q, "currency": "EUR", "items": [{"sku": "a", "quantity": 2, "amount_minor": %d}]}}`,
			id, name+"-"+customer, name+"-"+customer, amount), http.StatusCreated)
		posted = append(posted, a.MessageID)
	}

	consumer := start()
	noted := 0
	defer func() { kill(consumer) }()

	for n := range each {
		for c := range customers {
			post(fmt.Sprint("c", c), n, 100)
		}
		if n%2 == 1 {
			// Kill only a consumer that works. If one dies while it registers,
			// the broker can list it for two more minutes, and gives its
			// successor only half of the queues.
			awaitCount("messages noted", `SELECT count(*) `+inbox, noted+1)
			kill(consumer)
			noted = count(`SELECT count(*) ` + inbox)
			consumer = start()
		}
	}

	post("c0", each, 600_000) // the table does not allow this amount
	post("c0", each+1, 100)   // has to wait behind the failing order of its key
	post("c1", each, 100)

	// Messages without a transaction have no TX_ID. Each of them counts, and
	// one that is no order does not block the others.
	plain := func(customer, items string) {
		s.MustPost("/v1/messages", fmt.Sprintf(`{"topic": %q, "shard_key": %q, "body": {"customer": %q, "items": %s}}`,
			e.Topic, name+"-"+customer, name+"-"+customer, items), http.StatusCreated)
	}
	plain("c3", `[1]`)
	plain("c2", `[{"quantity": 1, "amount_minor": 50}]`)
	plain("c2", `[{"quantity": 1, "amount_minor": 50}]`)

	// Another producer gives two orders one id, and sends the first one twice.
	for _, amount := range []int{1, 1, 20} {
		_, err := e.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
			Topic:   e.Topic,
			UniqKey: "SAME-" + name,
			Body:    fmt.Appendf(nil, `{"customer": "%s-other", "items": [{"quantity": 1, "amount_minor": %d}]}`, name, amount),
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	awaitPosted := func() {
		t.Helper()
		awaitCount("messages noted", `SELECT count(*) `+inbox+` AND message_id = ANY ('{`+strings.Join(posted, ",")+`}')`,
			len(posted))
	}
	awaitPosted()

	wantBooked := func(customer string, orders, total int, last string) {
		t.Helper()
		var gotOrders, gotTotal int
		var gotLast string
		err := db.QueryRow(t.Context(), `SELECT orders, total_minor, last_order FROM turnover WHERE customer = $1`,
			name+"-"+customer).Scan(&gotOrders, &gotTotal, &gotLast)
		sumsMatch := gotOrders == orders && gotTotal == total
		if err != nil || !sumsMatch || gotLast != name+"-"+customer+"-"+last {
			t.Errorf("%s: got %d orders of %d, the last of which is %s (%v), want %d of %d and %s",
				customer, gotOrders, gotTotal, gotLast, err, orders, total, last)
		}
	}

	wantBooked("c0", each, each*200, fmt.Sprint(each-1))
	wantBooked("c1", each+1, (each+1)*200, fmt.Sprint(each))
	awaitCount("plain messages booked", `SELECT orders FROM turnover WHERE customer = '`+name+`-c2'`, each+2)
	otherTotal := `SELECT coalesce(sum(total_minor), 0)::int FROM turnover WHERE customer = '` + name + `-other'`
	awaitCount("booked for the other producer", otherTotal, 21)
	if got := count(otherTotal); got != 21 {
		t.Errorf("got a total of %d for the other producer, want 21", got)
	}

	awaitCount("plain messages set aside", `SELECT count(*) `+aside+` AND shard_key = '`+name+`-c3'`, 1)
	if n := count(`SELECT count(*) ` + aside + ` AND tx_id LIKE '` + name + `-c0-%'`); n != 2 {
		t.Errorf("%d messages are set aside, want 2", n)
	}

	if _, err := db.Exec(t.Context(), `ALTER TABLE turnover DROP CONSTRAINT turnover_total_minor_check`); err != nil {
		t.Fatal(err)
	}
	// While the first message that was set aside is being processed, another
	// one of its key arrives. It must not be forgotten.
	booking, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = booking.Close(context.WithoutCancel(t.Context())) }()
	if _, err := booking.Exec(t.Context(), `BEGIN; SELECT FROM turnover WHERE customer = '`+name+
		`-c0' FOR UPDATE`); err != nil {
		t.Fatal(err)
	}

	retry := await.Command(t, binary, "-", "-", group, database, "retry")
	var out bytes.Buffer
	retry.Stdout = &out
	retry.Stderr = &out
	if err := retry.Start(); err != nil {
		t.Fatal(err)
	}

	const waiting = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
	awaitCount("sessions wait: the retry's", waiting, 1)
	post("c0", each+2, 100)
	awaitCount("sessions wait: the consumer's, too", waiting, 2)

	if _, err := booking.Exec(t.Context(), `ROLLBACK`); err != nil {
		t.Fatal(err)
	}
	if err := retry.Wait(); err != nil || !strings.Contains(out.String(), "messages were dealt with") {
		t.Fatalf("retry: %v\n%s", err, &out)
	}

	awaitPosted()
	wantBooked("c0", each+3, each*200+1_200_000+400, fmt.Sprint(each+2))
	if n := count(`SELECT count(*) ` + aside + ` AND shard_key NOT LIKE '%-c3'`); n != 0 {
		t.Errorf("%d messages are still set aside", n)
	}
	if n := count(`SELECT count(*) FROM inbox_aside WHERE consumer_group = 'other'`); n != 2 {
		t.Errorf("got %d messages that the other group has set aside, want 2", n)
	}
}
