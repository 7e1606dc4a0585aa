package devstack

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sync/errgroup"
)

// The JVM can map a class archive into memory instead of reading and checking
// some thousand classes (class data sharing). A name server and a broker then
// need half the CPU time to start, and take 3 s instead of 6.5 s.
const archiveFile = "classes.jsa"

// classArchives returns the directory for the archives in the cache. Each
// version of Java has its own, because it cannot use those of another one.
func classArchives(cache, javaVersion, version string) string {
	first, _, _ := strings.Cut(javaVersion, "\n")
	name := regexp.MustCompile(`[^0-9A-Za-z.+]+`).ReplaceAllString(first, "-")
	return filepath.Join(cache, "rocketmq-"+version+"-archives-"+name)
}

// archiveOf returns the name of the archive for a main class.
func archiveOf(main string) string { return main + ".jsa" }

// archiveClasses runs a name server and a broker once, and keeps the archives
// that their JVMs write when they end. Both have to shut down gracefully, which
// takes 15 s.
func archiveClasses(ctx context.Context, o Options, inst *installation, into string) error {
	home := filepath.Join(into, "run")
	defer os.RemoveAll(home)

	dir, err := openStateDir(ctx, home, o.Progress)
	if err != nil {
		return err
	}
	defer dir.close()

	s := &Stack{opts: o, dir: dir, install: &installation{java: inst.java, classpath: inst.classpath}}
	// A JVM uses an archive only if its own class path begins with that of the
	// archive. Setting Slaves keeps noReplicationJar, whose path differs for
	// each broker, out of the class path. The slave itself is not started.
	s.opts.Brokers = 1
	s.opts.Slaves = true
	s.opts.JavaOptions = append([]string{"-XX:ArchiveClassesAtExit=" + archiveFile}, o.JavaOptions...)

	s.ports, err = dir.choosePorts(s.opts)
	if err != nil {
		return err
	}

	s.namesrv = s.newProcess(namesrvSpec(s))
	s.brokers = []*Process{s.newProcess(brokerSpec(s, 0, nil))}
	s.brokers[0].spec.dataSaved = nil // do not kill the JVM early: it writes the archive when it exits
	defer s.killRocketMQ()

	var starting errgroup.Group
	for _, p := range []*Process{s.namesrv, s.brokers[0]} {
		starting.Go(func() error { return p.Start(ctx) })
	}
	if err := starting.Wait(); err != nil {
		return err
	}

	if err := errors.Join(s.brokers[0].Stop(ctx), s.namesrv.Stop(ctx)); err != nil {
		return err
	}

	return errors.Join(
		os.Rename(filepath.Join(s.namesrv.spec.Dir, archiveFile), filepath.Join(into, archiveOf(namesrvMain))),
		os.Rename(filepath.Join(s.brokers[0].spec.Dir, archiveFile), filepath.Join(into, archiveOf(brokerMain))),
	)
}

func (s *Stack) killRocketMQ() {
	s.brokers[0].Kill()
	s.namesrv.Kill()
}
