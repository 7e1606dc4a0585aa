//go:build full || long

package manual

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const consumerExamples = "../../../examples/consumers/"

// failOnce makes the consumer's first attempt at the second message of one key
// fail. A sequence counts, because it is not rolled back.
const failOnce = `
create sequence attempts;
create function fail_once() returns trigger language plpgsql as $$ begin
	if nextval('attempts') = 1 then raise 'a failure that the test wants'; end if;
	return new;
end $$;
create trigger fail_once before insert on handled for each row
when (new.shard_key = 'key-0' and new.body like '%"sku": "1"%') execute function fail_once();`

// handledByOthers says that another group in the same database has handled the
// messages of sendTwice.
const handledByOthers = `select txsvc_inbox.first_time('other', 'orders', id) from unnest('{FIRST,LAST}'::text[]) id;`

// handledBefore says that each consumer has handled two messages of sendTwice: one
// with first_time, and one with the manual's digest.
const handledBefore = `
select txsvc_inbox.first_time(name, 'orders', 'OLD'),
	txsvc_inbox.is_new(name, 'orders', 'KNOWN', encode(sha256(E'a\nk1 k2\nstored with a digest'), 'hex'))
from unnest('{ordered,node,shop-go,shop-spring}'::text[]) name;`

// runDocumentedConsumers runs the consumers of examples/consumers against the txsvc
// dev in dir, which has the ordered groups "ordered" and "node". Each consumer
// fails once, gets one message twice, and gets messages that share an id. It has to
// handle each message once, and each key in order. The work of Python and Node.js
// ignores its failure, because their drivers would then report a commit.
func runDocumentedConsumers(t *testing.T, s *servicetest.Service, dir string) {
	const keys, each = 3, 6

	var posted []string // message ids
	post := func(from, to int) {
		for n := from; n < to; n++ {
			for key := range keys {
				order := strings.Replace(servicetest.Order("", fmt.Sprint("key-", key)), "tea", fmt.Sprint(n), 1)
				posted = append(posted, s.MustPost("/v1/orders", order, http.StatusCreated).MessageID)
			}
		}
	}
	post(0, each/2)

	databases := make(map[string]*pgxpool.Pool)
	commands := consumerCommands(t)
	wantEndWithoutNameserver(t, commands["spring"])
	for name, command := range commands {
		databases[name] = startConsumer(t, name, dir, command)
	}

	eventually := func(sql string, want ...string) {
		t.Helper()
		for name, db := range databases {
			await.Success(t, 2*time.Minute, func() error {
				rows, _ := db.Query(t.Context(), sql) // CollectRows returns the error
				if got, err := pgx.CollectRows(rows, pgx.RowTo[string]); err != nil || !slices.Equal(got, want) {
					return fmt.Errorf("%s: got %q (%v), want %q", name, got, err, want)
				}
				return nil
			})
		}
	}

	eventually(`select is_called::text from attempts`, "true")
	post(each/2, each) // without order, these overtake the message that has failed
	sendTwice(t, e2e.DevSetting(t, dir, "TXSVC_NAMESERVERS"))

	eventually(`select string_agg(convert_from(body, 'UTF8')::json->'items'->0->>'sku', '' order by n)
		from handled where shard_key like 'key-%' group by shard_key`, "012345", "012345", "012345")
	eventually(`select convert_from(body, 'UTF8') from handled where shard_key = 'twice' order by n`,
		"first", "other body", "first", "first", "last")

	// The messages of txsvc take one row each, because they need no digest.
	eventually(`select count(*)::text from txsvc_inbox.messages where message_id ~ '`+strings.Join(posted, "|")+`'`,
		fmt.Sprint(keys*each))

	for name, group := range map[string]string{"python": "ordered", "node": "node", "go": "shop-go", "spring": "shop-spring"} {
		giveUpAndReplay(t, databases[name], dir, group)
	}
	eventually(`select convert_from(body, 'UTF8') from handled where shard_key = 'twice' order by n`,
		"first", "other body", "first", "first", "last")
	eventually(`select count(*)::text from handled where shard_key like 'key-%'`, fmt.Sprint(keys*each))
}

// giveUpAndReplay makes a dead letter of the last message, which then has neither a row
// in the inbox nor an effect. It asks the broker as a proxy does after the last try,
// because 17 tries would take minutes. Then it replays the group's dead letters.
func giveUpAndReplay(t *testing.T, db *pgxpool.Pool, dir, group string) {
	t.Helper()

	const forget = `delete from txsvc_inbox.messages where message_id like 'LAST%'; delete from handled where body = 'last'`
	if _, err := db.Exec(t.Context(), forget); err != nil {
		t.Fatal(err)
	}

	nameservers := []string{e2e.DevSetting(t, dir, "TXSVC_NAMESERVERS")}
	e := &servicetest.Env{T: t, DatabaseURL: stacktest.Shared(t).URL, Nameservers: nameservers, Group: "give-up"}
	e.Connect(remoting.Config{})

	await.Success(t, servicetest.ReadyTimeout, func() error {
		last, err := e.MQ.Reader().QueryByUniqKey(t.Context(), "broker-a", "orders", "LAST", time.Time{}, time.Time{})
		if len(last) == 0 {
			return fmt.Errorf("the index lacks the last message (%v)", err)
		}

		const codeSendBack = 36
		fields := fmt.Sprintf(`{"group":%q,"offset":"%d","delayLevel":"-1","originTopic":"orders","originMsgId":"LAST",`+
			`"maxReconsumeTimes":"0"}`, group, last[0].CommitLogOffset)
		_, err = devstack.Request(t.Context(), e.MQ.Status().Brokers[0].Addr, codeSendBack, fields, "")
		return err
	})

	await.Success(t, servicetest.ReadyTimeout, func() error {
		out, err := servicetest.Command(t, nil, "dead-letters", "replay", "--dir", dir, "--group", group, "--reason", "fixed")
		if err != nil || !strings.Contains(out, "replayed 1 of 1 dead letters") {
			return fmt.Errorf("%s: got %q (%v), want one replayed dead letter", group, out, err)
		}
		return nil
	})
}

// wantEndWithoutNameserver checks that a consumer that cannot start ends, so that a
// supervisor can start it again. Its name server does not speak RocketMQ's protocol.
func wantEndWithoutNameserver(t *testing.T, command []string) {
	nameserver := httptest.NewServer(nil)
	defer nameserver.Close()

	_, jdbcURL := e2e.JDBC(t, stacktest.NewDatabase(t))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "JDBC_URL="+jdbcURL, "TXSVC_NAMESERVERS="+nameserver.Listener.Addr().String())
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "updateTopicRouteInfoFromNameServer") {
		t.Errorf("without a name server: got %v, want exit status 1:\n%s", err, servicetest.Tail(string(out), 3000))
	}
}

// sendTwice sends one message twice, then other messages with the same id, and
// then one with another id. All have the same TX_ID, and go to the same queue.
func sendTwice(t *testing.T, nameserver string) {
	e := &servicetest.Env{T: t, DatabaseURL: stacktest.Shared(t).URL, Nameservers: []string{nameserver}, Group: "twice"}
	e.Connect(remoting.Config{})

	for _, m := range []struct{ id, body, tag, keys string }{
		{"FIRST", "first", "a", "k2 k1"},
		{"FIRST", "first", "a", "k2 k1"},
		{"FIRST", "other body", "a", "k2 k1"},
		{"FIRST", "first", "other-tag", "k2 k1"},
		{"FIRST", "first", "a", "other-key"},
		{"OLD", "stored without a digest", "a", "k"},
		{"KNOWN", "stored with a digest", "a", "k2 k1"},
		{"LAST", "last", "a", "k"},
	} {
		// The broker of txsvc dev refuses a message as busy after 0.2 s in its queue.
		await.Success(t, servicetest.ReadyTimeout, func() error {
			_, err := e.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
				Topic:   "orders",
				UniqKey: m.id,
				Body:    []byte(m.body),
				Properties: remoting.Properties{
					{Name: "TX_ID", Value: "same"},
					{Name: "SHARDING_KEY", Value: "twice"},
					{Name: remoting.PropTags, Value: m.tag},
					{Name: remoting.PropKeys, Value: m.keys},
				},
			})
			return err
		})
	}
}

// careless returns an example's source with a change, after which its work ignores
// the errors of the database.
func careless(t *testing.T, file, code, changed string) []byte {
	t.Helper()
	source := manual.Text(t, file)
	if strings.Count(source, code) != 1 {
		t.Fatalf("%s: want the code %q once", file, code)
	}

	return []byte(strings.Replace(source, code, changed, 1))
}

// consumerCommands builds the consumers with the libraries of .ci/tools, and
// returns their command lines.
func consumerCommands(t *testing.T) map[string][]string {
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}

	tools := filepath.Join(cache, "txsvc", "ci", "consumers")
	built := t.TempDir()
	node := careless(t, consumerExamples+"consumer.mjs", "await work(message);", "await work(message).catch(() => {});")
	node = bytes.Replace(node, []byte("'ordered'"), []byte("'node'"), 1) // Python has the group "ordered"
	python := careless(t, consumerExamples+"consumer.py", "    work(db, message)",
		`    with __import__("contextlib").suppress(psycopg.Error): work(db, message)`)

	err = errors.Join(
		os.WriteFile(built+"/consumer.mjs", node, 0o600),
		os.WriteFile(built+"/consumer.py", python, 0o600),
		os.Symlink(tools+"/node/node_modules", built+"/node_modules"),
		servicetest.Build(built+"/go", "./examples/consumers/go"),
	)
	if err != nil {
		t.Fatal(err)
	}

	const spring, quick = consumerExamples + "spring/src/main/", "-XX:TieredStopAtLevel=1"
	jars := springLibrary(t) + ":" + tools + "/spring/*"
	javac := await.Command(t, "javac", "-J"+quick, "-proc:none", "-cp", jars, "-d", built,
		spring+"java/shop/Shop.java", spring+"java/shop/Orders.java")
	if out, err := javac.CombinedOutput(); err != nil {
		t.Fatalf("javac: %v\n%s", err, out)
	}

	return map[string][]string{
		"python": {tools + "/python/bin/python", built + "/consumer.py"},
		"node":   {"node", built + "/consumer.mjs"},
		"go":     {built + "/go"},
		"spring": {
			"java", quick, "-XX:+UseSerialGC", "-Duser.home=" + built, "-cp",
			built + ":" + spring + "resources:" + jars, "shop.Shop",
		},
	}
}

// startConsumer runs a consumer with a database of its own until the test ends.
// Like a supervisor, it starts the consumer again after an error.
func startConsumer(t *testing.T, name, dir string, command []string) *pgxpool.Pool {
	database := stacktest.NewDatabase(t)
	db, err := pgxpool.New(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(db.Close)

	tables := manual.Text(t, e2e.InboxFile) + manual.Text(t, consumerExamples+"tables.sql")
	if _, err := db.Exec(t.Context(), tables+failOnce+handledByOthers+handledBefore); err != nil {
		t.Fatal(err)
	}

	_, jdbcURL := e2e.JDBC(t, database)
	env := append(os.Environ(), "HOME="+t.TempDir(), "DATABASE_URL="+database, "JDBC_URL="+jdbcURL,
		"ROCKETMQ_PROXY="+e2e.DevSetting(t, dir, "ROCKETMQ_PROXY"),
		"TXSVC_NAMESERVERS="+e2e.DevSetting(t, dir, "TXSVC_NAMESERVERS"))

	log := &servicetest.LogBuffer{Addr: make(chan string, 1)}
	var running sync.WaitGroup
	running.Go(func() {
		for starts := 0; starts < 10 && t.Context().Err() == nil; starts++ {
			cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
			cmd.Env = env
			cmd.Stdout = log
			cmd.Stderr = log
			fmt.Fprintln(log, "ended:", cmd.Run())
		}
	})
	t.Cleanup(func() {
		running.Wait()
		if t.Failed() {
			t.Logf("output of the consumer in %s:\n%s", name, servicetest.Tail(log.String(), 3000))
		}
	})
	return db
}
