package producer_test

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
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/mariadb"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

var transactions = flag.Int("transactions", 3000, "orders that TestProgram places in each database")

const example = "../examples/producer"

// TestProgram runs examples/producer, which is a separate module, and kills it and the broker under load. Exactly the orders in
// the database have a message, each in its customer's queue. The test runs before the parallel ones, so that they can reuse its
// stack.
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
	build := exec.CommandContext(t.Context(), "go", "build", "-toolexec=", "-o", binary, ".")
	build.Dir = example
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the example: %v\n%s", err, out)
	}
	stack, _ := stacktest.Lent(t, asksSoon)
	w := newWorkload(t, stack, name, openExample(t, driver, dsn))
	w.env = []string{"DATABASE=" + url, "NAMESERVER=" + stack.Nameservers()[0]}
	w.binary = binary
	w.place()
	w.judge()
}

func openExample(t *testing.T, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	await.Success(t, time.Minute, func() error { return db.PingContext(t.Context()) })
	tables, err := os.ReadFile(example + "/tables.sql")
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
	*shop
	stack  *devstack.Stack
	db     *sql.DB
	binary string
	env    []string
	name   string

	mu   sync.Mutex
	open map[string]string // lines without an answer, by order
}

func newWorkload(t *testing.T, stack *devstack.Stack, name string, db *sql.DB) *workload {
	t.Helper()
	w := &workload{stack: stack, db: db, name: name, open: make(map[string]string)}
	w.shop = newShop(t, stack.Nameservers(), &listener{execute: says, check: func(*producer.Message) producer.State { return producer.Unknown }})
	w.topic = "orders"
	await.Success(t, 30*time.Second, func() error { return w.reader.Admin().CreateTopic(t.Context(), w.topic, 8) })
	for i := range *transactions {
		id := fmt.Sprintf("%s-%d", name, i)
		w.open[id] = fmt.Sprintf("%s customer-%d %d", id, i%997, i)
	}
	return w
}

// lives is the number of runs of the program. It is killed in all but the last, and the broker is killed in the second.
const lives = 4

// place starts the program until all orders are answered.
func (w *workload) place() {
	w.t.Helper()
	began := time.Now()
	for life := 1; ; life++ {
		w.mu.Lock()
		left := len(w.open)
		w.mu.Unlock()
		if left == 0 {
			w.t.Logf("%s: %d orders were placed in %d lives of the program, in %s", w.name, *transactions, life-1, time.Since(began).Round(time.Second))
			return
		}
		killAfter := 0
		if life < lives {
			killAfter = max(1, left/(lives-life+1))
		}
		w.live(killAfter, life == lives/2)
	}
}

// live runs the program once with all open orders. With killAfter, it is killed after that number of answers.
func (w *workload) live(killAfter int, killBroker bool) {
	w.t.Helper()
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
		id, said, _ := strings.Cut(p.output.Text(), " ")
		if !strings.HasPrefix(said, "placed") && !strings.HasPrefix(said, "was placed") {
			continue
		}
		w.mu.Lock()
		delete(w.open, id)
		w.mu.Unlock()
		answers++
		if killBroker && answers == killAfter/2 {
			w.stack.Broker(0).Kill()
			if err := w.stack.Broker(0).Start(w.t.Context()); err != nil {
				w.t.Fatal(err)
			}
		}
		if answers == killAfter {
			_ = p.cmd.Process.Kill()
		}
	}
	if err := p.cmd.Wait(); err != nil && killAfter == 0 {
		w.t.Fatalf("the program: %v", err)
	}
}

type program struct {
	cmd    *exec.Cmd
	input  *os.File
	output *bufio.Scanner
}

func (w *workload) start() *program {
	w.t.Helper()
	p := &program{cmd: exec.Command(w.binary)}
	p.cmd.Env = append(os.Environ(), w.env...)
	in, feed, err := os.Pipe()
	if err != nil {
		w.t.Fatal(err)
	}
	p.cmd.Stdin, p.input = in, feed
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		w.t.Fatal(err)
	}
	_ = in.Close()
	p.output = bufio.NewScanner(out)
	return p
}

// judge waits until the broker has asked about everything, and compares what consumers see with the database.
func (w *workload) judge() {
	w.t.Helper()
	p := w.start() // it answers the check-backs
	defer p.input.Close()
	if _, err := p.input.WriteString("hello\n"); err != nil || !p.output.Scan() { // it reads its input after it has connected
		w.t.Fatalf("the program does not answer: %v", err)
	}
	w.awaitQuestions()
	// After a check-back, the producer waits some seconds for commits of other programs. It ends when the messages are visible.
	_ = p.input.Close()
	if err := p.cmd.Wait(); err != nil {
		w.t.Fatalf("the program: %v", err)
	}
	w.awaitQueued()
	committed := w.committed()
	queues := w.queues()
	var copies, ghosts, wrong int
	seen := make(map[string]bool)
	for _, list := range w.seen() {
		for _, m := range list {
			var order struct{ ID, Customer string }
			if err := json.Unmarshal(m.Body, &order); err != nil {
				w.t.Fatal(err)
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
	w.t.Logf("%s: %d orders, %d visible; lost %d, ghosts %d, wrong queues %d, copies %d", w.name, len(committed), len(seen), lost, ghosts, wrong, copies)
	if len(committed) != *transactions || lost+ghosts+wrong > 0 {
		w.t.Errorf("got %d orders, want %d; lost %d, ghosts %d, wrong queues %d, want 0", len(committed), *transactions, lost, ghosts, wrong)
	}
	if copies > 0 {
		w.t.Errorf("got %d copies, want none", copies)
	}
}

// awaitQuestions waits for three check-backs of a new half message. By then, the broker has asked about all older ones.
func (w *workload) awaitQuestions() {
	w.t.Helper()
	var r producer.Result
	await.Success(w.t, time.Minute, func() (err error) { // this producer may still be reconnecting to the restarted broker
		r, err = w.SendInTransaction(w.t.Context(), w.message("{}"), producer.Hash(), "k", producer.Unknown)
		return err
	})
	l := w.config.Listener.(*listener)
	await.True(w.t, 3*time.Minute, "the broker asks", func() bool { return l.timesAsked(r.MessageID) >= 3 })
}

// awaitQueued waits until all confirmed messages are in their queues. The broker fills its queues in the order of its log, so it
// is enough to wait for one more message.
func (w *workload) awaitQueued() {
	r, err := w.Send(w.t.Context(), w.message("{}"), nil, "")
	if err != nil {
		w.t.Fatal(err)
	}
	await.True(w.t, time.Minute, "the last message", func() bool { return len(w.seen()[r.MessageID]) > 0 })
}

func (w *workload) committed() map[string]bool {
	w.t.Helper()
	rows, err := w.db.QueryContext(w.t.Context(), `select id from orders`)
	if err != nil {
		w.t.Fatal(err)
	}
	defer rows.Close()
	ids := make(map[string]bool)
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			w.t.Fatal(err)
		}
		ids[id] = true
	}
	if err := rows.Err(); err != nil {
		w.t.Fatal(err)
	}
	return ids
}

func (w *workload) queues() (list []producer.Queue) {
	w.t.Helper()
	var route *remoting.Route
	await.Success(w.t, 30*time.Second, func() (err error) {
		route, err = w.reader.RefreshRoute(context.Background(), w.topic)
		return err
	})
	for _, share := range route.Queues {
		for id := range share.Usable() {
			list = append(list, producer.Queue{Broker: share.Broker, ID: id})
		}
	}
	return list
}
