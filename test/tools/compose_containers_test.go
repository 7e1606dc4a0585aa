package tools

import (
	"archive/zip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// containers runs the services of docker-compose.yml as local processes,
// without Docker.
type containers struct {
	t        *testing.T
	checkout string // the user's directory, with docker-compose.yml
	password string
	project  *types.Project
	dir      string            // takes the place of the containers' root directories
	local    *strings.Replacer // turns the containers' addresses and paths into those on this machine
	running  map[string]*container
}

// container is a service that runs in the background.
type container struct {
	log   *servicetest.LogBuffer
	ended chan struct{}

	mu       sync.Mutex
	process  *os.Process
	stopping bool
}

func newContainers(t *testing.T, password string) *containers {
	c := &containers{
		t: t, checkout: newCheckout(t), password: password, dir: t.TempDir(), running: map[string]*container{},
	}
	c.project = composeProject(t, c.checkout, password)

	first := servicetest.FreePorts(t, 9) // a broker at port p also uses p-2 and p+1
	port := func(i int) string { return strconv.Itoa(first + i) }
	c.local = strings.NewReplacer(
		"postgres:5432", c.startPostgres(),
		"broker.localhost", "localhost",
		"10911", port(2),
		"namesrv:", "localhost:",
		"tcp/namesrv/", "tcp/127.0.0.1/",
		"9876", port(4),
		"0.0.0.0:8080", "127.0.0.1:"+port(5),
		"txsvc:8080", "localhost:"+port(5),
		"prometheus:9090", "127.0.0.1:"+port(6),
		"8081", port(7),
		"8079", port(8),
		"/home/", c.dir+"/home/",
		"NamesrvStartup", "NamesrvStartup -c namesrv.conf",
		"brokerId = 0", "brokerId = 0\nbindAddress = 127.0.0.1",
	)

	c.write("namesrv.conf", "bindAddress=127.0.0.1\nlistenPort="+port(4))

	return c
}

// installRocketMQ fills lib and conf in $ROCKETMQ_HOME, as in the image.
// Its recipe is image-build/Dockerfile-ubuntu in apache/rocketmq-docker.
func (c *containers) installRocketMQ() {
	servers, err := devstack.RocketMQClasspath(c.t.Context(), composeVersion)
	if err != nil {
		c.t.Fatal(err)
	}
	proxyJars, err := devstack.ProxyClasspath(c.t.Context(), composeVersion, func(step string) { c.t.Log(step) })
	if err != nil {
		c.t.Fatal(err)
	}

	lib := filepath.Join(c.dir, "lib")
	if err := os.Mkdir(lib, 0o700); err != nil {
		c.t.Fatal(err)
	}
	for _, jar := range filepath.SplitList(servers + ":" + proxyJars) {
		if err := os.Symlink(jar, filepath.Join(lib, filepath.Base(jar))); err != nil && !os.IsExist(err) {
			c.t.Fatal(err)
		}
	}

	for _, program := range []string{"namesrv", "broker", "proxy"} {
		jar, err := zip.OpenReader(filepath.Join(lib, "rocketmq-"+program+"-"+composeVersion+".jar"))
		if err != nil {
			c.t.Fatal(err)
		}

		name := "rmq." + program + ".logback.xml"
		text, err := fs.ReadFile(jar, name)
		if err := errors.Join(err, jar.Close()); err != nil {
			c.t.Fatal(err)
		}
		c.write("conf/"+name, string(text))
	}
}

// mount copies the configs of a service into its own /etc.
func (c *containers) mount(name string) {
	for _, mount := range c.project.Services[name].Configs {
		config := c.project.Configs[mount.Source]
		text := c.local.Replace(config.Content)
		if config.File != "" {
			file, err := os.ReadFile(config.File)
			if err != nil {
				c.t.Fatal(err)
			}
			text = string(file)
		}
		c.write(filepath.Join(name, mount.Target), text)
	}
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

// commandLine returns the command of a service, with the entry point of its
// image. Arguments replace the command of txsvc's image.
func (c *containers) commandLine(name string, args ...string) []string {
	switch service := c.project.Services[name]; {
	case service.Build != nil:
		program, err := servicetest.Binary()
		if err != nil {
			c.t.Fatal(err)
		}
		if len(args) == 0 {
			args = service.Command
		}
		return append([]string{program}, args...)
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
// with its children when the test ends.
func (c *containers) command(name string, line ...string) *exec.Cmd {
	local := func(text string) string {
		return strings.ReplaceAll(c.local.Replace(text), "/etc/", filepath.Join(c.dir, name)+"/etc/")
	}

	cmd := exec.CommandContext(c.t.Context(), line[0])
	for _, arg := range line[1:] {
		cmd.Args = append(cmd.Args, local(arg))
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

	cmd.Dir = c.dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"ROCKETMQ_HOME=" + c.dir,
		"JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -Dtls.server.mode=disabled -Duser.home=" + c.dir +
			" -Djava.io.tmpdir=" + c.dir,
	}
	for variable, value := range c.project.Services[name].Environment {
		cmd.Env = append(cmd.Env, variable+"="+local(*value))
	}

	return cmd
}

// run runs a service to its end, and returns its output.
func (c *containers) run(name string, args ...string) string {
	c.mount(name)
	out, err := c.command(name, c.commandLine(name, args...)...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", name, err, out)
	}

	return string(out)
}

// start starts a service, and returns its output. Like Docker, it restarts a
// service that ends: a proxy ends if its first request to the broker times out.
func (c *containers) start(name string) *servicetest.LogBuffer {
	c.mount(name)
	starts := make([]*exec.Cmd, 5)
	for i := range starts {
		starts[i] = c.command(name, c.commandLine(name)...)
	}

	service := &container{log: &servicetest.LogBuffer{Addr: make(chan string, 1)}, ended: make(chan struct{})}
	c.running[name] = service
	go func() {
		defer close(service.ended)
		for _, cmd := range starts {
			if err := service.start(cmd); err != nil {
				fmt.Fprintln(service.log, "not started:", err)
				return
			}
			fmt.Fprintln(service.log, "ended:", cmd.Wait())
		}
	}()

	c.t.Cleanup(func() {
		<-service.ended
		if c.t.Failed() {
			c.t.Logf("output of %s:\n%s", name, servicetest.Tail(service.log.String(), 2000))
		}
	})

	return service.log
}

func (s *container) start(cmd *exec.Cmd) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping {
		return errors.New("the service was stopped")
	}

	cmd.Stdout = s.log
	cmd.Stderr = s.log
	if err := cmd.Start(); err != nil {
		return err
	}

	s.process = cmd.Process
	return nil
}

// stop sends SIGTERM to only the first process of a service, as Docker does. All
// its processes must end within the grace period.
func (c *containers) stop(name string) {
	grace := 10 * time.Second // Docker's default
	if period := c.project.Services[name].StopGracePeriod; period != nil {
		grace = time.Duration(*period)
	}

	service := c.running[name]
	service.mu.Lock()
	service.stopping = true
	process := service.process
	service.mu.Unlock()

	began := time.Now()
	if err := process.Signal(syscall.SIGTERM); err != nil {
		c.t.Fatalf("stopping %s: %v", name, err)
	}

	// Wait returns only when the children have closed the output, too.
	err := await.Poll(grace, func() error {
		select {
		case <-service.ended:
			return nil
		default:
			return fmt.Errorf("%s still runs after SIGTERM and its grace period of %s", name, grace)
		}
	})
	if err != nil {
		_ = syscall.Kill(-process.Pid, syscall.SIGKILL)
		c.t.Error(err)
	}
	c.t.Logf("%s stopped after %s", name, time.Since(began).Round(time.Millisecond))
}

// shell runs a script in the checkout, and then carries out its calls of docker.
func (c *containers) shell(script string) {
	const recordCalls = `docker() { (IFS=$'\t'; echo "$*"); }` + "\n"
	cmd := exec.CommandContext(c.t.Context(), "bash", "-ec", recordCalls+script)
	cmd.Dir = c.checkout
	calls, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", script, err, calls)
	}
	c.project = composeProject(c.t, c.checkout, c.password)

	for call := range strings.Lines(string(calls)) {
		call = strings.TrimSpace(call)
		if rest, ok := strings.CutPrefix(call, "compose\trun\t--rm\t"); ok {
			args := strings.Split(rest, "\t")
			c.run(args[0], args[1:]...)
			continue
		}

		names, ok := strings.CutPrefix(call, "compose\tup\t--detach\t--force-recreate\t")
		if !ok {
			c.t.Fatalf("got the call %q, want one that runs or recreates services", call)
		}
		for name := range strings.FieldsSeq(names) {
			if c.running[name] == nil {
				c.run(name)
				continue
			}
			c.stop(name)
			c.start(name)
		}
	}
}
