package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// Server is a PostgreSQL server of a stack.
type Server struct {
	*devstack.Process

	url  url.URL
	data string // the directory of its cluster
	spec devstack.Spec
}

// StandbyName is the name of the standby in synchronous_standby_names.
const StandbyName = "standby"

// Servers returns the stack's database server, and a second one with its own
// port, which [Server.Follow] starts. Call Servers only once for a stack.
func Servers(s *devstack.Stack) (first, second *Server, err error) {
	ports, err := devstack.FreePorts(1, 0)
	u, invalid := url.Parse(s.DatabaseURL())
	if err = errors.Join(err, invalid); err != nil {
		return nil, nil, err
	}

	sp := s.Postgres().Spec()
	first = &Server{Process: s.Postgres(), url: *u, data: sp.Dir, spec: sp}

	sp = s.PostgresSpec(filepath.Join(filepath.Dir(first.data), "standby"), ports[0])
	sp.Name = "the standby"
	sp.Log = filepath.Join(filepath.Dir(sp.Log), "standby.log")
	u.Host = address(ports[0])

	return first, &Server{Process: s.Add(sp), url: *u, data: sp.Dir, spec: sp}, nil
}

// EitherURL returns a URL of the database txsvc that leads to the one of two
// servers that accepts writes.
func EitherURL(one, other *Server) string {
	return strings.Replace(one.DatabaseURL(), one.Addr(), one.Addr()+","+other.Addr(), 1) +
		"&target_session_attrs=read-write"
}

// Addr returns the server's host and port.
func (v *Server) Addr() string { return v.url.Host }

// Port returns the server's port on 127.0.0.1.
func (v *Server) Port() int {
	port, _ := strconv.Atoi(v.url.Port())
	return port
}

// DatabaseURL returns the URL of the database txsvc on this server, with its
// password.
func (v *Server) DatabaseURL() string { return v.url.String() }

// SetEnv sets more variables in the server's environment (NAME=value), from its
// next start on. Nil removes earlier ones.
func (v *Server) SetEnv(env []string) {
	sp := v.spec
	sp.Env = slices.Concat(sp.Env, env)
	v.Reconfigure(sp)
}

func (v *Server) connect(ctx context.Context) (*pgx.Conn, error) {
	u := v.url
	u.Path = "/postgres"
	return pgx.Connect(ctx, u.String())
}

// Follow turns the server into a standby of another one, with a copy of all its
// data, and starts it. It deletes the server's old data. The other server waits
// for the standby if its synchronous_standby_names says so.
func (v *Server) Follow(ctx context.Context, primary *Server) error {
	if v.PID() != 0 {
		return errors.New("the server runs")
	}

	conn, err := primary.connect(ctx)
	if err != nil {
		return fmt.Errorf("connecting to the server that is to be followed: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))

	if err := v.copyFrom(ctx, conn, primary); err != nil {
		return fmt.Errorf("copying the cluster: %w", err)
	}

	return v.Start(ctx)
}

// copyFrom copies the primary like pg_basebackup, which the downloaded binaries
// lack. A replication slot makes the primary keep its WAL from the beginning of
// the copy on.
func (v *Server) copyFrom(ctx context.Context, conn *pgx.Conn, primary *Server) error {
	if err := os.RemoveAll(v.data); err != nil {
		return err
	}

	for _, sql := range []string{
		`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '` + StandbyName + `'`,
		`SELECT pg_create_physical_replication_slot('` + StandbyName + `', true)`,
		`SELECT pg_backup_start('` + StandbyName + `', true)`,
	} {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return err
		}
	}

	if err := copyTree(primary.data, v.data); err != nil {
		return err
	}
	var label string
	if err := conn.QueryRow(ctx, `SELECT labelfile FROM pg_backup_stop(false)`).Scan(&label); err != nil {
		return err
	}

	password, _ := v.url.User.Password()
	settings := fmt.Sprintf("primary_conninfo = 'host=127.0.0.1 port=%s user=%s password=%s application_name=%s'\n"+
		"primary_slot_name = '%s'\n",
		primary.url.Port(), v.url.User.Username(), password, StandbyName, StandbyName)
	for name, text := range map[string]string{
		"backup_label":         label,
		"standby.signal":       "",
		"postgresql.auto.conf": settings,
	} {
		if err := os.WriteFile(filepath.Join(v.data, name), []byte(text), 0o600); err != nil {
			return err
		}
	}

	return chownLike(v.data, primary.data)
}

// chownLike gives a directory and its content the owner of another directory.
// Root runs PostgreSQL as another user.
func chownLike(dir, other string) error {
	info, err := os.Stat(other)
	if err != nil {
		return err
	}

	owner := info.Sys().(*syscall.Stat_t)
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Lchown(path, int(owner.Uid), int(owner.Gid)))
	})
}

// These directories are copied without their files. pg_wal is empty because the
// standby streams the log, and the others belong to the running server.
var emptiedDirs = []string{
	"pg_wal", "pg_replslot", "pg_dynshmem", "pg_notify", "pg_serial", "pg_snapshots",
	"pg_stat_tmp", "pg_subtrans",
}

// copyTree copies a cluster that is in use. It ignores files that vanish while
// it copies, because nobody needs them.
func copyTree(from, into string) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		name, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		to := filepath.Join(into, name)

		top, below, _ := strings.Cut(name, string(filepath.Separator))
		inEmptiedDir := below != "" && slices.Contains(emptiedDirs, top)
		ofRunningServer := name == "postmaster.pid" || name == "postmaster.opts"

		switch {
		case inEmptiedDir && entry.IsDir() && name != filepath.Join("pg_wal", "archive_status"):
			return fs.SkipDir
		case entry.IsDir():
			return os.Mkdir(to, 0o700)
		case inEmptiedDir, ofRunningServer, !entry.Type().IsRegular():
			return nil
		}

		return copyFile(path, to)
	})
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if errors.Is(err, fs.ErrNotExist) {
		return os.WriteFile(to, nil, 0o600) // replaying the WAL will delete this file
	}
	if err != nil {
		return err
	}
	defer in.Close()

	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// Promote makes a standby accept writes, and returns when it does.
func (v *Server) Promote(ctx context.Context) error {
	conn, err := v.connect(ctx)
	if err != nil {
		return fmt.Errorf("connecting to the standby: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))

	promoted := false
	if err := conn.QueryRow(ctx, `SELECT pg_promote()`).Scan(&promoted); err != nil {
		return fmt.Errorf("promoting the standby: %w", err)
	}
	if !promoted {
		return errors.New("the standby was not promoted in time")
	}

	return nil
}

// WaitForStandby sets whether each COMMIT on the server has to wait for the standby.
func (v *Server) WaitForStandby(ctx context.Context, wait bool) error {
	conn, err := v.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))

	setting := `ALTER SYSTEM RESET synchronous_standby_names`
	if wait {
		setting = `ALTER SYSTEM SET synchronous_standby_names = '` + StandbyName + `'`
	}
	for _, sql := range []string{setting, `SELECT pg_reload_conf()`} {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}

	return nil
}
