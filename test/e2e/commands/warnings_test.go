package commands

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// A lane that gets no messages causes a warning wherever the file is read, and
// the service still works.
func TestUnusedLaneWarns(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  a:
    topic: %s
    selector: {type: lanes, by: shard_key, lanes: {idle: {queues: [0], match: []}, default: {queues: [1]}}}
    local: {sql: SELECT 1}
`, e.Topic))
	const want = "kinds.a.selector.lanes.idle: nothing goes to this lane"

	if out, err := servicetest.Command(t, nil, "check-config", e.Config); err != nil || !strings.Contains(out, want) {
		t.Errorf("check-config: got %s (%v), want success and %q", out, err, want)
	}
	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "warning", "kinds", want) {
		t.Errorf("doctor: got %+v, want the warning %q", findings, want)
	}

	s := e.Start().Ready()
	s.AwaitLog(want, 1)
	s.Signal(syscall.SIGHUP)
	s.AwaitLog(want, 2)
}
