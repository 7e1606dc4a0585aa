//go:build full || long

package manual

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/mariadb"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const consumersPage = "docs/consumers.md"

// TestSpringConsumersOnceInEffect runs the package billing of clients/spring/apps
// outside the checkout. Its listeners fail, are killed, meet colliding ids, and
// get dead letters by the manual's commands, on PostgreSQL and on MariaDB.
func TestSpringConsumersOnceInEffect(t *testing.T) {
	t.Parallel()
	springLibrary(t)

	app := e2e.CopyProject(t, "apps")
	call := regexp.MustCompile(`(?s)public void onMessage.*?}`).FindString(e2e.Fenced(t, consumersPage, "java")[1])
	e2e.AssertHasCode(t, app+"/src/test/java/billing/Billing.java", call)
	e2e.AssertHasCode(t, app+"/src/test/resources/db/changelog/txsvc.yaml", e2e.Fenced(t, consumersPage, "yaml")[0])

	e := servicetest.NewEnv(t)
	second := e.Topic + "-mariadb"
	if err := e.MQ.Admin().CreateTopic(t.Context(), second, servicetest.Queues); err != nil {
		t.Fatal(err)
	}
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {}, %s: {}}\n", e.Topic, second))
	s := e.Start().Ready()

	txsvc, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	commands := strings.ReplaceAll(e2e.Fenced(t, consumersPage+"#dead-letters", "sh")[0], "txsvc ", txsvc+" ")
	list, replay, _ := strings.Cut(strings.TrimSpace(commands), "\n")

	_, served := e2e.JDBC(t, e.DatabaseURL)
	env := []string{
		"SERVED_JDBC_URL=" + served,
		"JDBC_URL=" + ownerURL(t, stacktest.NewDatabase(t)),
		"POSTGRES_URL=" + ownerURL(t, stacktest.NewDatabase(t)),
		"POSTGRES_TOPIC=" + e.Topic,
		"MARIADB_URL=" + startMariaDB(t),
		"MARIADB_TOPIC=" + second,
		"NAMESERVER=" + e.Nameservers[0],
		"TXSVC_URL=" + s.URL,
		"LIST=" + list,
		"REPLAY=" + replay,
	}
	maven(t, app, env, "test", "-Pboot3,classic,billing", "-DfailIfNoTests", "-DargLine=-Duser.home="+app)
}

// startMariaDB returns the JDBC URL of an empty database.
func startMariaDB(t *testing.T) string {
	t.Helper()
	address := mariadb.Start(t)

	await.Success(t, time.Minute, func() error {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})

	return "jdbc:mariadb://" + address + "/shop?user=root"
}

// mqadminDir returns a directory with a program mqadmin, as RocketMQ's distribution has it.
func mqadminDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()

	script := strings.Join([]string{
		"#!/bin/sh\nexec java", "-Duser.home=" + dir, "-Drocketmq.home.dir=" + dir,
		"-cp", stacktest.Shared(t).Classpath, "org.apache.rocketmq.tools.command.MQAdminStartup", `"$@"`,
	}, " ")
	if err := os.WriteFile(dir+"/mqadmin", []byte(script), 0o700); err != nil { //nolint:gosec // it is a program
		t.Fatal(err)
	}

	return dir
}
