package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// Finding is one finding of txsvc doctor.
type Finding struct{ Severity, About, Found, Why, Do string }

// RunDoctor runs txsvc doctor --json with the settings of the environment and
// extra ones. It returns the exit code and the findings.
func RunDoctor(e *servicetest.Env, extra ...string) (int, []Finding) {
	e.T.Helper()
	path, err := servicetest.Binary()
	if err != nil {
		e.T.Fatal(err)
	}

	cmd := await.Command(e.T, path, "doctor", "--json", "--dir", e.T.TempDir())
	cmd.Env = append(cmd.Environ(), "TXSVC_DATABASE_URL="+e.DatabaseURL,
		"TXSVC_NAMESERVERS="+strings.Join(e.Nameservers, ","), "TXSVC_CONFIG="+e.Config)
	cmd.Env = append(cmd.Env, extra...)
	out, err := cmd.Output()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		e.T.Fatal(err)
	}

	var report struct {
		ExitCode int `json:"exit_code"`
		Findings []Finding
	}
	if err := json.Unmarshal(out, &report); err != nil || report.ExitCode != cmd.ProcessState.ExitCode() {
		e.T.Fatalf("got the exit code %d and %s (%v), want a report with this code",
			cmd.ProcessState.ExitCode(), out, err)
	}

	if strings.Contains(string(out), "hunter2") {
		e.T.Errorf("a secret is printed: %s", out)
	}
	return report.ExitCode, report.Findings
}

// HasFinding reports whether there is a finding with this severity, subject and text.
func HasFinding(findings []Finding, severity, about, text string) bool {
	return slices.ContainsFunc(findings, func(f Finding) bool {
		return f.Severity == severity && f.About == about && strings.Contains(f.Found, text)
	})
}

// ReloadService makes the service read its configuration again, and waits until
// it has.
func ReloadService(s *servicetest.Service) {
	s.T.Helper()
	const done = "reloaded the configuration"
	before := strings.Count(s.Log.String(), done)
	s.Signal(syscall.SIGHUP)
	s.AwaitLog(done, before+1)
}

// AwaitExit waits until the service has exited without an error.
func AwaitExit(s *servicetest.Service) {
	s.T.Helper()
	select {
	case <-s.Done:
		if !s.Cmd.ProcessState.Success() {
			s.T.Errorf("the service ended with %s\n%s", s.Cmd.ProcessState, servicetest.Tail(s.Log.String(), 3000))
		}
	case <-time.After(40 * time.Second):
		s.T.Fatal("the service did not end on SIGTERM")
	}
}

// WriteFiles writes the files into a temporary directory, and returns its path.
func WriteFiles(t *testing.T, files map[string][]byte) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
