package devstack

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
)

// logbackStatus matches lines that RocketMQ's logging library writes to
// standard output about its own configuration. There are hundreds at each
// start.
var logbackStatus = regexp.MustCompile(`^\d\d:\d\d:\d\d,\d{3} \|-`)

// bindFailures are parts of the messages of PostgreSQL and Java about a port in use.
var bindFailures = []string{"Address already in use", "BindException", "could not create any TCP/IP sockets"}

// errEnded means that a process has ended before it was ready, for another
// reason than a port in use.
var errEnded = errors.New("it ended")

// earlyExitError returns the error for a process that ended before it was ready. It
// has the last output of the process.
func (p *Process) earlyExitError(r *running) error {
	output := logSince(p.spec.Log, r.logOffset)
	err := errEnded
	for _, words := range bindFailures {
		if strings.Contains(output, words) {
			err = errPortTaken
		}
	}

	return fmt.Errorf("%w (%s); the end of %s:\n%s", err, r.state, p.spec.Log, lastLines(output))
}

// Output returns the output of the process since its last start.
func (p *Process) Output() string {
	r := p.current()
	if r == nil {
		return ""
	}
	return logSince(p.spec.Log, r.logOffset)
}

// logSince returns the log file from an offset on, without the lines that match
// logbackStatus.
func logSince(path string, offset int64) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()

	if _, err := f.Seek(offset, io.SeekStart); err != nil {
		return err.Error()
	}
	return withoutNoise(f)
}

func withoutNoise(r io.Reader) string {
	var kept strings.Builder
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)

	for lines.Scan() {
		if !logbackStatus.Match(lines.Bytes()) {
			kept.WriteString(lines.Text() + "\n")
		}
	}
	return kept.String()
}

// lastLines returns the end of a long output, for an error.
func lastLines(s string) string {
	const n = 15
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
