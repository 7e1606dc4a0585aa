package devstack

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// databaseUser owns the cluster, and the database with the same name.
const databaseUser = "txsvc"

// cluster is PostgreSQL's data directory.
type cluster struct {
	data  string
	owner *owner
}

// prepareCluster creates the cluster in the first run, and checks it in later ones.
func prepareCluster(ctx context.Context, s *Stack, o *owner) (*cluster, error) {
	var err error
	s.password, err = loadOrCreatePassword(s.dir.join("postgres-password"))
	if err != nil {
		return nil, fmt.Errorf("keeping the database password: %w", err)
	}

	home, err := clusterHome(s.dir, o)
	if err != nil {
		return nil, fmt.Errorf("preparing PostgreSQL's directory: %w", err)
	}

	c := &cluster{data: filepath.Join(home, "data"), owner: o}
	version, err := os.ReadFile(filepath.Join(c.data, "PG_VERSION"))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		s.opts.Progress("creating the database cluster")
		return c, c.init(ctx, s, home)
	case err != nil:
		return nil, fmt.Errorf("reading the cluster's version: %w", err)
	}

	major, _, _ := strings.Cut(s.opts.PostgresVersion, ".")
	if got := strings.TrimSpace(string(version)); got != major {
		return nil, fmt.Errorf("the cluster in %s was made by PostgreSQL %s, this is %s: remove %s to start afresh",
			c.data, got, s.opts.PostgresVersion, s.opts.Dir)
	}

	return c, c.removeStalePIDFile()
}

// removeStalePIDFile removes the pid file of a PostgreSQL that was killed. That is
// safe, because the locks of stateDir prove that no earlier server still runs.
// The pid in the file may belong to another process by now, and PostgreSQL
// would then refuse to start.
func (c *cluster) removeStalePIDFile() error {
	err := os.Remove(filepath.Join(c.data, "postmaster.pid"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing the stale pid file: %w", err)
	}
	return nil
}

func loadOrCreatePassword(path string) (string, error) {
	kept, err := os.ReadFile(path)
	if err == nil {
		return string(kept), nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}

	password := rand.Text()
	return password, writeFile(path, []byte(password), 0o600)
}

// init runs initdb in another directory, and then moves the complete cluster to
// its place. So an interrupted run never leaves a cluster that looks complete.
func (c *cluster) init(ctx context.Context, s *Stack, home string) error {
	tmp := filepath.Join(home, "data.new")
	passwordFile := filepath.Join(home, "password.new")
	if err := os.RemoveAll(tmp); err != nil {
		return fmt.Errorf("removing an unfinished cluster: %w", err)
	}

	if err := os.WriteFile(passwordFile, []byte(s.password), 0o600); err != nil {
		return fmt.Errorf("passing the password: %w", err)
	}
	defer os.Remove(passwordFile)

	if err := os.Mkdir(tmp, 0o700); err != nil {
		return fmt.Errorf("making the cluster's directory: %w", err)
	}
	if err := errors.Join(c.owner.chown(passwordFile), c.owner.chown(tmp)); err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, filepath.Join(s.install.postgres, "bin", "initdb"),
		"--pgdata="+tmp, "--username="+databaseUser, "--pwfile="+passwordFile, "--auth=scram-sha-256",
		"--encoding=UTF8", "--locale=C", "--no-instructions")
	if s.opts.PostgresVersion >= "16" { // older versions lack the setting
		// Many iterations protect weak passwords. This password is random, and
		// each iteration would slow down every new connection.
		cmd.Args = append(cmd.Args, "--set=scram_iterations=1")
	}
	if s.opts.PostgresConfig["fsync"] == "off" {
		cmd.Args = append(cmd.Args, "--no-sync")
	}

	cmd.Dir = home
	cmd.Env = postgresEnv()
	cmd.ExtraFiles = []*os.File{s.dir.children} // makes a later run wait for initdb
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: c.owner.credential()}

	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w:\n%s", err, lastLines(string(out)))
	}

	if err := os.Rename(tmp, c.data); err != nil {
		return fmt.Errorf("putting the cluster in its place: %w", err)
	}
	return nil
}

// postgresEnv returns the server's environment, without the PG* variables of
// this process.
func postgresEnv() []string {
	return []string{"PATH=/usr/bin:/bin", "LC_ALL=C", "TZ=UTC"}
}

// PostgresSpec describes a database server with the stack's settings, for the
// cluster in the directory data.
func (s *Stack) PostgresSpec(data string, port int) Spec {
	settings := map[string]string{
		"port":                    strconv.Itoa(port),
		"listen_addresses":        "127.0.0.1",
		"unix_socket_directories": "",
		"max_connections":         "200",
		"timezone":                "UTC",
		"log_timezone":            "UTC",
	}
	maps.Copy(settings, s.opts.PostgresConfig)

	args := make([]string, 0, 3+2*len(settings))
	args = append(args, filepath.Join(s.install.postgres, "bin", "postgres"), "-D", data)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "-c", name+"="+settings[name])
	}

	return Spec{
		Name:            "PostgreSQL",
		Args:            args,
		Dir:             data,
		Env:             postgresEnv(),
		Log:             s.dir.log("postgres"),
		owner:           s.owner,
		stopSignal:      syscall.SIGINT,  // like the mode fast of pg_ctl
		immediateSignal: syscall.SIGQUIT, // like its mode immediate
		withChildren:    true,
		Ready:           func(ctx context.Context, _ *Process) error { return s.postgresReady(ctx, port) },
	}
}

func (s *Stack) databaseURL(port int, database string) string {
	u := url.URL{
		Scheme:   "postgres",
		User:     url.UserPassword(databaseUser, s.password),
		Host:     fmt.Sprintf("127.0.0.1:%d", port),
		Path:     "/" + database,
		RawQuery: "sslmode=disable",
	}
	return u.String()
}

// postgresReady returns nil if the server answers a query. It also creates the
// database txsvc if that is missing.
func (s *Stack) postgresReady(ctx context.Context, port int) error {
	conn, err := pgx.Connect(ctx, s.databaseURL(port, "postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))

	var exists bool
	err = conn.QueryRow(ctx, "select exists (select from pg_database where datname = $1)", databaseUser).Scan(&exists)
	if err != nil || exists {
		return err
	}

	_, err = conn.Exec(ctx, "create database "+databaseUser)
	return err
}
