package tools

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/mariadb"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

var transactions = flag.Int("transactions", 3000, "orders that TestProgram places in each database")

const producerExample = "../../examples/producer"

// earlyCheckbacks makes a broker send a check-back after 4 s, and once a second from
// then on. Like a broker with default settings, it gives up after 8 minutes.
// The default of 15 check-backs could run out while the test kills one program
// after the other.
var earlyCheckbacks = devstack.Options{BrokerConfig: map[string]string{
	"transactionTimeOut":       "4000",
	"transactionCheckInterval": "1000",
	"transactionCheckMax":      "480",
}}

// TestProgram runs examples/producer, which is a separate module, and kills it
// and the broker under load. Exactly the orders in the database have a message,
// each in its customer's queue.
func TestProgram(t *testing.T) {
	url := stacktest.NewDatabase(t)
	runProgram(t, "PostgreSQL", "pgx", url, url)
}

func TestProgramOnMariaDB(t *testing.T) {
	dsn := "root@tcp(" + mariadb.Start(t) + ")/shop"
	runProgram(t, "MariaDB", "mysql", dsn, "mysql://"+dsn)
}

func runProgram(t *testing.T, name, driver, dsn, url string) {
	binary := filepath.Join(t.TempDir(), "program")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", binary, ".")
	build.Dir = producerExample
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the example: %v\n%s", err, out)
	}

	w := newWorkload(t, name, openExample(t, driver, dsn))
	w.env = []string{"DATABASE=" + url, "NAMESERVER=" + w.Nameservers[0]}
	w.binary = binary

	w.placeOrders()
	w.compareWithDatabase()
}

func openExample(t *testing.T, driver, dsn string) *sql.DB {
	t.Helper()

	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	await.Success(t, time.Minute, func() error { return db.PingContext(t.Context()) })

	tables, err := os.ReadFile(producerExample + "/tables.sql")
	if err != nil {
		t.Fatal(err)
	}
	for statement := range strings.SplitSeq(string(tables), ";") {
		if strings.TrimSpace(statement) == "" {
			continue
		}
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}

	return db
}

// workload repeats orders until the program has answered all of them.
type workload struct {
	*servicetest.Env
	stack  *devstack.Stack
	db     *sql.DB
	binary string
	env    []string
	name   string

	mu   sync.Mutex
	open map[string]string // lines without an answer, by order
}

func newWorkload(t *testing.T, name string, db *sql.DB) *workload {
	t.Helper()

	e, stack := servicetest.NewLentEnv(t, earlyCheckbacks)
	w := &workload{Env: e, stack: stack, db: db, name: name, open: make(map[string]string)}
	w.Topic = "orders"
	await.Success(t, 30*time.Second, func() error { return w.MQ.Admin().CreateTopic(t.Context(), w.Topic, 8) })

	for i := range *transactions {
		id := fmt.Sprintf("%s-%d", name, i)
		w.open[id] = fmt.Sprintf("%s customer-%d %d", id, i%997, i)
	}

	return w
}

// programRuns is the number of runs of the program. It is killed in all but the last,
// and the broker is killed in the second.
const programRuns = 4

// placeOrders starts the program until all orders are answered.
func (w *workload) placeOrders() {
	w.T.Helper()

	began := time.Now()
	for run := 1; ; run++ {
		w.mu.Lock()
		left := len(w.open)
		w.mu.Unlock()
		if left == 0 {
			w.T.Logf("%s: %d orders were placed in %d lives of the program, in %s",
				w.name, *transactions, run-1, time.Since(began).Round(time.Second))
			return
		}

		killAfter := 0
		if run < programRuns {
			killAfter = max(1, left/(programRuns-run+1))
		}
		w.runOnce(killAfter, run == programRuns/2)
	}
}

// runOnce runs the program once with all open orders. With killAfter, it is killed
// after that number of answers.
func (w *workload) runOnce(killAfter int, killBroker bool) {
	w.T.Helper()

	p := w.start()

	w.mu.Lock()
	lines := make([]string, 0, len(w.open))
	for _, line := range w.open {
		lines = append(lines, line)
	}
	w.mu.Unlock()

	go func() {
		_, _ = p.input.WriteString(strings.Join(lines, "\n") + "\n") // until the program dies
		_ = p.input.Close()
	}()

	answers := 0
	for p.output.Scan() {
		id, answer, _ := strings.Cut(p.output.Text(), " ")
		if !strings.HasPrefix(answer, "placed") && !strings.HasPrefix(answer, "was placed") {
			continue
		}

		w.mu.Lock()
		delete(w.open, id)
		w.mu.Unlock()
		answers++

		if killBroker && answers == killAfter/2 {
			w.stack.Broker(0).Kill()
			if err := w.stack.Broker(0).Start(w.T.Context()); err != nil {
				w.T.Fatal(err)
			}
		}
		if answers == killAfter {
			_ = p.cmd.Process.Kill()
		}
	}

	if err := p.cmd.Wait(); err != nil && killAfter == 0 {
		w.T.Fatalf("the program: %v", err)
	}
}

type program struct {
	cmd    *exec.Cmd
	input  *os.File
	output *bufio.Scanner
}

func (w *workload) start() *program {
	w.T.Helper()

	p := &program{cmd: exec.Command(w.binary)}
	p.cmd.Env = append(os.Environ(), w.env...)

	in, feed, err := os.Pipe()
	if err != nil {
		w.T.Fatal(err)
	}
	p.cmd.Stdin = in
	p.input = feed

	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		w.T.Fatal(err)
	}
	_ = in.Close()

	p.output = bufio.NewScanner(out)
	return p
}

// compareWithDatabase waits until the broker has asked about everything, and
// compares what consumers see with the database.
func (w *workload) compareWithDatabase() {
	w.T.Helper()

	p := w.start() // it answers the check-backs
	defer p.input.Close()

	// It reads its input after it has connected.
	if _, err := p.input.WriteString("hello\n"); err != nil || !p.output.Scan() {
		w.T.Fatalf("the program does not answer: %v", err)
	}

	w.awaitCheckbacks()

	// After a check-back, the producer waits some seconds for commits of other
	// programs. It ends when the messages are visible.
	_ = p.input.Close()
	if err := p.cmd.Wait(); err != nil {
		w.T.Fatalf("the program: %v", err)
	}
	await.Success(w.T, time.Minute, func() error { return w.AwaitDispatch(w.T.Context(), devstack.BrokerName(0)) })

	committed := w.committed()
	queues := w.queues()

	var copies, ghosts, wrong int
	seen := make(map[string]bool)
	for _, list := range w.Visible() {
		for _, m := range list {
			var order struct{ ID, Customer string }
			if err := json.Unmarshal(m.Body, &order); err != nil {
				w.T.Fatal(err)
			}
			if !strings.HasPrefix(order.ID, w.name) {
				continue
			}

			if seen[order.ID] {
				copies++
			}
			seen[order.ID] = true
			if !committed[order.ID] {
				ghosts++
			}

			want, err := producer.Hash().Select(queues, &producer.Message{}, order.Customer)
			if err != nil || int(m.QueueID) != want.ID {
				wrong++
			}
		}
	}

	lost := 0
	for id := range committed {
		if !seen[id] {
			lost++
		}
	}

	w.T.Logf("%s: %d orders, %d visible; lost %d, ghosts %d, wrong queues %d, copies %d",
		w.name, len(committed), len(seen), lost, ghosts, wrong, copies)
	if len(committed) != *transactions || lost+ghosts+wrong > 0 {
		w.T.Errorf("got %d orders, want %d; lost %d, ghosts %d, wrong queues %d, want 0",
			len(committed), *transactions, lost, ghosts, wrong)
	}
	if copies > 0 {
		w.T.Errorf("got %d copies, want none", copies)
	}
}

// awaitCheckbacks waits for three check-backs of a new half message. By then,
// the broker has asked about all older ones.
func (w *workload) awaitCheckbacks() {
	w.T.Helper()

	listener := new(undecidedListener)
	p, err := producer.New(producer.Config{NameServers: w.Nameservers, Group: w.Group, Listener: listener})
	if err != nil {
		w.T.Fatal(err)
	}
	defer p.Close(w.T.Context())

	await.Success(w.T, time.Minute, func() error {
		m := &producer.Message{Topic: w.Topic, Body: []byte("{}")}
		_, err := p.SendInTransaction(w.T.Context(), m, producer.Hash(), "k", nil)
		return err
	})
	await.True(w.T, 3*time.Minute, "the broker asks", func() bool { return listener.checkbacks.Load() >= 3 })
}

// undecidedListener is a listener that never decides. It counts the check-backs about
// its last transaction.
type undecidedListener struct {
	lastID     atomic.Value
	checkbacks atomic.Int64
}

func (u *undecidedListener) ExecuteLocalTransaction(_ context.Context, m *producer.Message, _ any) producer.State {
	u.lastID.Store(m.ID)
	return producer.Unknown
}

func (u *undecidedListener) CheckLocalTransaction(_ context.Context, m *producer.Message) producer.State {
	if u.lastID.Load() == m.ID {
		u.checkbacks.Add(1)
	}
	return producer.Unknown
}

func (w *workload) committed() map[string]bool {
	w.T.Helper()

	rows, err := w.db.QueryContext(w.T.Context(), `select id from orders`)
	if err != nil {
		w.T.Fatal(err)
	}
	defer rows.Close()

	ids := make(map[string]bool)
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			w.T.Fatal(err)
		}
		ids[id] = true
	}
	if err := rows.Err(); err != nil {
		w.T.Fatal(err)
	}

	return ids
}

func (w *workload) queues() (list []producer.Queue) {
	w.T.Helper()

	var route *remoting.Route
	await.Success(w.T, 30*time.Second, func() (err error) {
		route, err = w.MQ.RefreshRoute(context.Background(), w.Topic)
		return err
	})

	for _, share := range route.Queues {
		for id := range share.Usable() {
			list = append(list, producer.Queue{Broker: share.Broker, ID: id})
		}
	}

	return list
}
