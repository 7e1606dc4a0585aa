package tools

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/transport"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestComposeRuns starts the commands of docker-compose.yml as processes, with
// their files and environments. Then it follows the README: it posts an order,
// and reads it. A server of the test stands in for the container of PostgreSQL,
// and Grafana is left out.
func TestComposeRuns(t *testing.T) {
	t.Parallel()
	c := newContainers(t, "P@ssw0rd")

	for _, name := range []string{"namesrv", "broker"} {
		c.start(name)
		await.Success(t, 2*time.Minute, func() error {
			return c.command(name, c.project.Services[name].HealthCheck.Test[1:]...).Run()
		})
	}

	for _, name := range []string{"topics", "migrate"} {
		if out, err := c.command(name, c.commandLine(name)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
	}

	c.startWithRestarts("proxy")
	c.start("txsvc")
	c.start("prometheus")

	s := &servicetest.Service{T: t, URL: c.local.Replace("http://txsvc:8080")}
	a := s.Ready().MustPost("/v1/orders", servicetest.Order("", "customer-7"), http.StatusCreated)
	read := c.start("tail")
	await.True(t, servicetest.ReadyTimeout, "tail shows the order", func() bool {
		return strings.Contains(read.String(), a.ID)
	})

	address := c.local.Replace("127.0.0.1:8081")
	conn, err := transport.New(transport.Config{Address: address, ClientID: "consumer", Dialer: new(net.Dialer)})
	if err != nil {
		t.Fatal(err)
	}
	clients := proxy.New(address, "", conn)
	defer clients.Close()
	await.Success(t, 2*time.Minute, func() error {
		_, err := clients.Route(t.Context(), "orders")
		return err
	})

	prometheus := &servicetest.Service{T: t, URL: c.local.Replace("http://prometheus:9090")}
	await.True(t, time.Minute, "Prometheus counts the order", func() bool {
		got, _ := servicetest.QueryPrometheus(prometheus.URL, `sum(txsvc_transactions_total{outcome="committed"})`)
		return got == "1"
	})
	if _, rules := prometheus.Page("/api/v1/rules"); !strings.Contains(rules, "txsvc_duplicates_suspected_total") {
		t.Errorf("got the rules %s, want those of the service", rules)
	}
}

// containers runs the services of docker-compose.yml as local processes,
// without Docker.
type containers struct {
	t         *testing.T
	project   *types.Project
	dir       string            // takes the place of the containers' root directories
	classpath string            // the jars of RocketMQ's image
	local     *strings.Replacer // turns the containers' addresses and paths into those on this machine
}

func newContainers(t *testing.T, password string) *containers {
	c := &containers{t: t, project: composeProject(t, password), dir: t.TempDir()}

	first := servicetest.FreePorts(t, 9) // a broker at port p also uses p-2 and p+1
	port := func(i int) string { return strconv.Itoa(first + i) }
	c.local = strings.NewReplacer(
		"postgres:5432", c.startPostgres(),
		"broker.localhost", "localhost",
		"10911", port(2),
		"namesrv:", "localhost:",
		"9876", port(4),
		"0.0.0.0:8080", "127.0.0.1:"+port(5),
		"txsvc:8080", "localhost:"+port(5),
		"prometheus:9090", "127.0.0.1:"+port(6),
		"8081", port(7),
		"8079", port(8),
		"/etc/", c.dir+"/etc/",
		"/home/", c.dir+"/home/",
		"/tmp/out", c.dir+"/out",
		"brokerId = 0", "brokerId = 0\nbindAddress = 127.0.0.1",
	)

	for _, service := range c.project.Services {
		for _, mount := range service.Configs {
			config := c.project.Configs[mount.Source]
			text := c.local.Replace(config.Content)
			if config.File != "" {
				file, err := os.ReadFile(config.File)
				if err != nil {
					t.Fatal(err)
				}
				text = string(file)
			}
			c.write(mount.Target, text)
		}
	}

	c.write("namesrv.conf", "bindAddress=127.0.0.1\nlistenPort="+port(4))

	servers, err := devstack.RocketMQClasspath(t.Context(), composeVersion)
	if err != nil {
		t.Fatal(err)
	}
	proxyJars, err := devstack.ProxyClasspath(t.Context(), composeVersion, func(step string) { t.Log(step) })
	if err != nil {
		t.Fatal(err)
	}
	c.classpath = servers + ":" + proxyJars

	// Write stand-ins for the scripts in RocketMQ's image.
	for script, main := range map[string]string{
		"mqnamesrv": "namesrv.NamesrvStartup -c namesrv.conf",
		"mqbroker":  "broker.BrokerStartup",
		"mqadmin":   "tools.command.MQAdminStartup",
		"mqproxy":   "proxy.ProxyStartup",
	} {
		c.write(script, `ROCKETMQ_HOME="$PWD" exec java $JAVA_OPT_EXT -XX:TieredStopAtLevel=1 `+
			`-Dtls.server.mode=disabled -Drocketmq.home.dir="$PWD" -Duser.home="$PWD" `+
			`-Djava.io.tmpdir="$PWD" org.apache.rocketmq.`+main+` "$@"`)
	}

	return c
}

// startPostgres starts a server with the password of the service postgres, and
// returns its address. Its user and database are named txsvc, as in the file.
func (c *containers) startPostgres() string {
	stack := stacktest.Private(c.t, devstack.Options{DatabaseOnly: true})
	conn, err := pgx.Connect(c.t.Context(), stack.DatabaseURL())
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close(c.t.Context())

	password := *c.project.Services["postgres"].Environment["POSTGRES_PASSWORD"]
	_, err = conn.Exec(c.t.Context(), "ALTER ROLE txsvc PASSWORD $1", pgx.QueryExecModeSimpleProtocol, password)
	if err != nil {
		c.t.Fatal(err)
	}

	return conn.PgConn().Conn().RemoteAddr().String()
}

func (c *containers) write(name, text string) {
	path := filepath.Join(c.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// commandLine returns the command of a service, with the entry point of its image.
func (c *containers) commandLine(name string) []string {
	switch service := c.project.Services[name]; {
	case service.Build != nil:
		program, err := servicetest.Binary()
		if err != nil {
			c.t.Fatal(err)
		}
		return append([]string{program}, service.Command...)
	case name == "prometheus":
		return []string{
			"prometheus",
			"--config.file=/etc/prometheus/prometheus.yml",
			"--web.listen-address=prometheus:9090",
		}
	default:
		return service.Command
	}
}

// command returns a command with the environment of a service. It is killed
// when the test ends.
func (c *containers) command(name string, line ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.t.Context(), line[0])
	for _, arg := range line[1:] {
		cmd.Args = append(cmd.Args, c.local.Replace(arg))
	}

	cmd.Dir = c.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "CLASSPATH=" + c.classpath}
	for variable, value := range c.project.Services[name].Environment {
		cmd.Env = append(cmd.Env, variable+"="+c.local.Replace(*value))
	}

	return cmd
}

// start starts a service, and returns its output.
func (c *containers) start(name string) *servicetest.LogBuffer {
	cmd := c.command(name, c.commandLine(name)...)
	log := &servicetest.LogBuffer{Addr: make(chan string, 1)}
	cmd.Stdout = log
	cmd.Stderr = log

	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		_ = cmd.Wait()
		if c.t.Failed() {
			c.t.Logf("output of %s:\n%s", name, servicetest.Tail(log.String(), 2000))
		}
	})

	return log
}

// startWithRestarts starts a service again when it ends, as Docker does. A proxy ends
// if its first request to the broker times out.
func (c *containers) startWithRestarts(name string) {
	log := &servicetest.LogBuffer{Addr: make(chan string, 1)}
	first := c.command(name, c.commandLine(name)...)

	var running sync.WaitGroup
	running.Go(func() {
		for starts := 0; starts < 5 && c.t.Context().Err() == nil; starts++ {
			cmd := exec.CommandContext(c.t.Context(), first.Path, first.Args[1:]...)
			cmd.Dir = first.Dir
			cmd.Env = first.Env
			cmd.Stdout = log
			cmd.Stderr = log
			fmt.Fprintln(log, "ended:", cmd.Run())
		}
	})

	c.t.Cleanup(func() {
		running.Wait()
		if c.t.Failed() {
			c.t.Logf("output of %s:\n%s", name, servicetest.Tail(log.String(), 2000))
		}
	})
}
