package stacktest

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// QuickStart has options with which a JVM needs a third less CPU time to start.
// It compiles only methods that run eight times as often as usual, verifies no
// bytecode, and has fewer page faults. Only Linux has the option for huge
// pages.
var QuickStart = []string{
	"-XX:+IgnoreUnrecognizedVMOptions",
	"-XX:+UnlockDiagnosticVMOptions",
	"-XX:CompileThresholdScaling=8",
	"-XX:-BytecodeVerificationRemote",
	"-XX:ArchiveRelocationMode=0",
	"-XX:+UseTransparentHugePages",
}

// errorsOnly replaces RocketMQ's twenty log files, which take a fifth of a
// server's start.
const errorsOnly = `<configuration>
  <appender name="out" class="org.apache.rocketmq.logging.ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d %c - %m%n</pattern></encoder>
  </appender>
  <root level="ERROR"><appender-ref ref="out"/></root>
</configuration>`

// onlyTimerWheel gives only one class to the optimizing compiler. Each replica
// asks for the broker's runtime info when it connects, and a broker with timers
// then reads the 1.2 million slots of its timer wheel. With the quick compiler,
// that takes 110 ms of CPU time.
const onlyTimerWheel = `[{match: "org/apache/rocketmq/store/timer/TimerWheel.*", c2: {Exclude: false}}, ` +
	`{match: "*.*", c2: {Exclude: true}}]`

// javaOptions returns the options of o after those that save CPU time. It
// writes the files that they name into o.Dir.
func javaOptions(o devstack.Options) ([]string, error) {
	logging := filepath.Join(o.Dir, "logback.xml")
	directives := filepath.Join(o.Dir, "compilers.json")

	own := []string{"-Drmq.logback.configurationFile=" + logging, "-XX:TieredStopAtLevel=1"}
	if o.BrokerConfig["timerWheelEnable"] == "true" {
		own[1] = "-XX:CompilerDirectivesFile=" + directives
	}

	err := errors.Join(
		os.MkdirAll(o.Dir, 0o700),
		os.WriteFile(logging, []byte(errorsOnly), 0o600),
		os.WriteFile(directives, []byte(onlyTimerWheel), 0o600),
	)
	return slices.Concat(QuickStart, own, o.JavaOptions), err
}
