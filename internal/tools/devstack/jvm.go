package devstack

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode/utf16"
)

// javaCommandLine returns the command line that runs the class main. Each
// process has its own home, where RocketMQ logs, and its own directory for
// temporary files: the JVMs are often killed, and RocksDB alone then leaves 13
// MB. TLS is off, because creating a key pair takes half of a name server's
// start and a third of a broker's. Versions before 5.3 use reflection to access
// java.nio, which Java allows only with these options.
func javaCommandLine(java, classpath, home string, options []string, main ...string) []string {
	args := []string{
		java, "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Dtls.server.mode=disabled",
		"--add-opens=java.base/java.nio=ALL-UNNAMED", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
		"--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED", // RocketMQ 4 needs it to recover from a crash
		"-Drocketmq.broker.multiPathSplitter=//",             // not a comma, which a directory's name may hold
		"-Drocketmq.home.dir=" + home, "-Duser.home=" + home, "-Djava.io.tmpdir=" + javaTemp(home),
	}

	args = append(args, options...)
	args = append(args, "-cp", classpath)
	return append(args, main...)
}

func javaTemp(home string) string { return filepath.Join(home, "tmp") }

// resetHome removes the temporary files of earlier runs. It also writes a
// configuration for the logging of RocketMQ 4, which does not start without
// one.
func resetHome(home string) error {
	if err := os.RemoveAll(javaTemp(home)); err != nil {
		return err
	}

	conf := filepath.Join(home, "conf")
	if err := errors.Join(os.MkdirAll(javaTemp(home), 0o755), os.MkdirAll(conf, 0o755)); err != nil {
		return err
	}

	for _, program := range []string{"namesrv", "broker", "tools"} {
		if err := writeFile(filepath.Join(conf, "logback_"+program+".xml"), []byte(logback), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func writeHomeFiles(home string, files map[string]string) error {
	for name, text := range files {
		path := filepath.Join(home, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), writeFile(path, []byte(text), 0o644))
		if err != nil {
			return err
		}
	}
	return nil
}

const logback = `<configuration>
  <appender name="file" class="ch.qos.logback.core.FileAppender">
    <file>${user.home}/logs/rocketmq.log</file>
    <encoder><pattern>%d %p %t %c - %m%n</pattern></encoder>
  </appender>
  <root level="INFO"><appender-ref ref="file"/></root>
</configuration>
`

// javaEnv returns the environment of the JVMs. It leaves out JAVA_TOOL_OPTIONS
// and RocketMQ's variables of this process.
func javaEnv() []string { return []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C.UTF-8"} }

// JavaSpec describes a JVM with its own home directory. options come before
// those of the stack, and main has the class and its arguments. The process is
// ready when it has printed readyText.
func (s *Stack) JavaSpec(name, classpath, readyText string, options []string, main ...string) Spec {
	home := s.dir.join("rocketmq", name)
	return Spec{
		Name:    name,
		Dir:     home,
		Env:     javaEnv(),
		Log:     s.dir.log(name),
		Args:    javaCommandLine(s.install.java, classpath, home, slices.Concat(options, s.opts.JavaOptions), main...),
		Prepare: func() error { return errors.Join(resetHome(home), writeHomeFiles(home, s.opts.HomeFiles)) },
		Ready: func(_ context.Context, p *Process) error {
			if !strings.Contains(p.Output(), readyText) {
				return errors.New("it has not reported that it is up")
			}
			return nil
		},
		stopSignal:      syscall.SIGTERM,
		immediateSignal: syscall.SIGKILL,
		timerSlack:      s.opts.TimerSlack,
	}
}

// writeProperties writes a Java properties file.
func writeProperties(path string, config map[string]string) error {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(config)) {
		fmt.Fprintf(&b, "%s=%s\n", key, escapeProperty(config[key]))
	}

	if err := writeFile(path, []byte(b.String()), 0o644); err != nil {
		return fmt.Errorf("writing its configuration: %w", err)
	}
	return nil
}

// escapeProperty escapes everything but printable ASCII as UTF-16, because Java
// reads properties files as ISO 8859-1.
func escapeProperty(value string) string {
	var b strings.Builder
	for _, unit := range utf16.Encode([]rune(value)) {
		switch {
		case unit == '\\':
			b.WriteString(`\\`)
		case unit < ' ' || unit > '~':
			fmt.Fprintf(&b, `\u%04x`, unit)
		default:
			b.WriteByte(byte(unit))
		}
	}
	return b.String()
}
