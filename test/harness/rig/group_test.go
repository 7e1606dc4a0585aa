//go:build full || long

package rig_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// When its leader stops, a group elects another one. The group accepts messages
// like any other broker.
func TestGroup(t *testing.T) {
	s := stacktest.Private(t, devstack.Options{})
	g, err := rig.StartGroup(t.Context(), s, "replicated", nil)
	if err != nil {
		t.Fatal(err)
	}

	first, err := g.Leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	g.Member(first).Kill()

	await.Success(t, time.Minute, func() error {
		next, err := g.Leader(t.Context())
		if err == nil && next == first {
			err = errors.New("the name server still knows the leader that was killed")
		}
		return err
	})

	out, err := s.MQAdmin(t.Context(), "clusterList")
	if err != nil || !strings.Contains(out, "broker-a") || !strings.Contains(out, "replicated") {
		t.Errorf("got %q, %v, want both brokers", out, err)
	}
}

func TestMain(m *testing.M) { stacktest.With(m).Run() }
