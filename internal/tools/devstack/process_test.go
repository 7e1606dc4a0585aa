package devstack

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// setupProcess returns a process that runs a shell script. It is ready when the
// script has written "ready".
func setupProcess(t *testing.T, script string, logger *slog.Logger) *Process {
	t.Helper()

	dir := t.TempDir()
	lock, err := os.Create(filepath.Join(dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}

	p := &Process{lock: lock, logger: logger, spec: Spec{
		Name: "script", Args: []string{"sh", "-c", script}, Dir: dir, Log: filepath.Join(dir, "log"),
		stopSignal: syscall.SIGTERM, immediateSignal: syscall.SIGKILL,
	}}
	p.spec.Ready = func(context.Context, *Process) error {
		if !strings.Contains(p.Output(), "ready") {
			return errors.New("no word yet")
		}
		return nil
	}

	t.Cleanup(func() {
		p.Kill()
		lock.Close()
	})
	return p
}

func TestEndBeforeReady(t *testing.T) {
	t.Parallel()

	p := setupProcess(t, "echo first words; echo last words >&2; exit 3", slog.New(slog.DiscardHandler))

	err := p.Start(t.Context())
	if err == nil || !strings.Contains(err.Error(), "exit status 3") ||
		!strings.HasSuffix(err.Error(), "first words\nlast words") {
		t.Errorf("got %v, want the exit status and the process's words", err)
	}
	if errors.Is(err, errPortTaken) {
		t.Error("got a taken port, want another error")
	}
}

func TestNotReadyInTime(t *testing.T) {
	t.Parallel()

	p := setupProcess(t, "exec sleep 60", slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()

	err := p.Start(ctx)
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "no word yet") {
		t.Errorf("got %v, want the deadline and what was missing", err)
	}
	if p.PID() != 0 {
		t.Error("it runs after an error of its start")
	}
}

// A process that ignores the orderly signal is killed after some time.
func TestStubbornProcessIsKilled(t *testing.T) {
	t.Parallel()

	p := setupProcess(t, "trap '' TERM; echo ready; while :; do sleep 0.05; done", slog.New(slog.DiscardHandler))
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := p.Stop(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the deadline", err)
	}
	if p.PID() != 0 {
		t.Error("it runs")
	}
}

// Only an end that nobody asked for is logged.
func TestUnexpectedEndIsLogged(t *testing.T) {
	t.Parallel()

	var log bytes.Buffer
	p := setupProcess(t, "echo ready; exec sleep 60", slog.New(slog.NewTextHandler(&log, nil)))
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	if err := p.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if log.Len() > 0 {
		t.Errorf("after Stop: got log %q, want none", &log)
	}

	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	done := p.Done()
	if err := syscall.Kill(p.PID(), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	<-done

	if got := log.String(); !strings.Contains(got, "signal: killed") || !strings.Contains(got, "process=script") {
		t.Errorf("got log %q, want the process and how it ended", got)
	}
}

func TestUsedPercent(t *testing.T) {
	if got := usedPercent(1000, 150, 100); got != 89 { // 850 of 950
		t.Errorf("got %d, want 89", got)
	}
	if got := usedPercent(0, 0, 0); got != 0 {
		t.Errorf("got %d, want 0", got)
	}
}

// A process that may be started several times is launched again when it ends
// before it is ready, at each Start.
func TestStartIsRepeated(t *testing.T) {
	t.Parallel()

	p := setupProcess(t, `echo >>launches; [ $(($(wc -l <launches) % 3)) = 0 ] || exit 1; echo ready; exec sleep 60`,
		slog.New(slog.DiscardHandler))

	p.spec.maxStarts = 3
	for range 2 {
		if err := p.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.Kill()
	}

	p.spec.maxStarts = 2
	if err := p.Start(t.Context()); !errors.Is(err, errEnded) {
		t.Errorf("got %v after two launches, want %v", err, errEnded)
	}
}
