package devstack

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// The pinned versions.
const (
	PostgresVersion = "18.6"
	// RocketMQVersion is what txsvc dev and the tests run, with
	// [IdleBrokerConfig]. 5.4.0 cannot start on Linux for arm64, because its
	// RocksDB has no library for that platform.
	RocketMQVersion = "5.5.1"

	// copyGoal pins the version of the Maven plugin, because the default
	// depends on the version of Maven.
	copyGoal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
)

// installation has the paths of the binaries.
type installation struct {
	java        string
	javaVersion string // the output of java -version
	postgres    string // directory with PostgreSQL's bin, lib and share
	classpath   string
	archives    string // directory of the class archives; empty: there are none
}

// install puts the binaries into the cache, once for all stacks of a user.
func install(ctx context.Context, o Options, java, javaVersion string, owner *owner) (*installation, error) {
	cache, err := cacheDir(o.CacheDir, owner)
	if err != nil {
		return nil, fmt.Errorf("preparing the cache of binaries: %w", err)
	}

	inst := &installation{
		java:        java,
		javaVersion: javaVersion,
		postgres:    filepath.Join(cache, "postgres-"+o.PostgresVersion+".0-"+postgresPlatform()),
	}
	rocketmq := filepath.Join(cache, "rocketmq-"+o.RocketMQVersion)
	if err := installBoth(ctx, o, cache, inst.postgres, rocketmq); err != nil {
		return nil, err
	}

	jars, err := filepath.Glob(filepath.Join(rocketmq, "*.jar"))
	if err != nil || len(jars) == 0 {
		return nil, fmt.Errorf("no RocketMQ in %s: remove that directory", rocketmq)
	}
	inst.classpath = strings.Join(jars, string(os.PathListSeparator))

	if o.ClassArchive {
		inst.archives, err = installArchives(ctx, o, cache, inst)
		if err != nil {
			o.Progress("RocketMQ starts without an archive of its classes: " + err.Error())
		}
	}

	return inst, nil
}

func installBoth(ctx context.Context, o Options, cache, postgres, rocketmq string) error {
	if exists(postgres) && exists(rocketmq) {
		return nil
	}

	lock, err := lockCache(ctx, o, cache)
	if err != nil {
		return err
	}
	defer lock.Close()

	if err := fillOnce(postgres, func(tmp string) error {
		o.Progress("fetching PostgreSQL " + o.PostgresVersion + " with Maven")
		return fetchPostgres(ctx, tmp, o.PostgresVersion+".0")
	}); err != nil {
		return fmt.Errorf("fetching PostgreSQL: %w", err)
	}

	if err := fillOnce(rocketmq, func(tmp string) error {
		o.Progress("fetching RocketMQ " + o.RocketMQVersion + " with Maven")
		return fetchRocketMQ(ctx, tmp, o.RocketMQVersion)
	}); err != nil {
		return fmt.Errorf("fetching RocketMQ: %w", err)
	}

	return nil
}

// lockCache waits until no other run fills the cache. Closing the file releases
// the lock.
func lockCache(ctx context.Context, o Options, cache string) (*os.File, error) {
	lock, err := os.OpenFile(filepath.Join(cache, "lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, fmt.Errorf("opening the cache's lock: %w", err)
	}

	waiting := func() { o.Progress("waiting for another run that fills the cache of binaries") }
	if err := awaitLock(ctx, lock, syscall.LOCK_EX, waiting); err != nil {
		_ = lock.Close()
		return nil, fmt.Errorf("locking the cache of binaries: %w", err)
	}

	return lock, nil
}

// installArchives creates the class archives in the cache, if necessary, and
// returns their directory.
func installArchives(ctx context.Context, o Options, cache string, inst *installation) (string, error) {
	dir := classArchives(cache, inst.javaVersion, o.RocketMQVersion)
	if exists(dir) {
		return dir, nil
	}

	lock, err := lockCache(ctx, o, cache)
	if err != nil {
		return "", err
	}
	defer lock.Close()

	return dir, fillOnce(dir, func(tmp string) error {
		o.Progress("archiving RocketMQ's classes, so that it starts faster")
		return archiveClasses(ctx, o, inst, tmp)
	})
}

// fillOnce fills dir if it does not exist. It fills another directory first and
// renames it, so a directory that exists is complete.
func fillOnce(dir string, fill func(tmp string) error) error {
	if exists(dir) {
		return nil
	}

	tmp := dir + ".new"
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.MkdirAll(tmp, 0o755); err != nil {
		return err
	}

	if err := fill(tmp); err != nil {
		return err
	}
	return os.Rename(tmp, dir)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// cacheDir returns the configured directory, or one in the user's cache. If the
// cluster's owner cannot reach that, because it belongs to root, it returns a
// directory of the system.
func cacheDir(configured string, o *owner) (string, error) {
	if configured != "" {
		return configured, os.MkdirAll(configured, 0o755)
	}

	parent, err := os.UserCacheDir()
	if err == nil {
		dir := filepath.Join(parent, "txsvc", "stack")
		err = os.MkdirAll(dir, 0o755)
		if err == nil && o.canEnter(dir) {
			return dir, nil
		}
	}

	if o == nil {
		return "", err
	}

	dir := filepath.Join("/var/cache", "txsvc", "stack")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	if !o.canEnter(dir) {
		return "", fmt.Errorf("the user %s cannot reach %s", o.name, dir)
	}

	return dir, nil
}
