//go:build long

package setups

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// brokerSetups are the ways to run brokers that TestCompatibility tries.
var brokerSetups = []struct {
	name, version, about string // an empty version is the default, with checksums against torn messages
	start                func(*testing.T, devstack.Options) *site
}{
	{"acl1-4", "4.9.7", "access control 1.0", guardedSite(1)},
	{"acl1-5", "5.1.4", "access control 1.0", guardedSite(1)},
	{"acl2", "", "access control 2.0", guardedSite(2)},
	{"tls", "", "TLS with client certificates, to name server and broker", tlsSite},
	{"rocksdb", "", "half messages in RocksDB", rocksDBSite},
	{"slave", "", "`SYNC_MASTER` with a slave", slaveSite},
	{"dledger", "", "DLedger; the leader is killed, and stays away", dledgerSite},
	{"controller", "", "controller mode; the master is killed, and stays away", controllerSite},
}

func plainSite(t *testing.T, o devstack.Options) *site {
	return newSite(t, stacktest.Private(t, o))
}

// guardedSite starts a broker with access control, and gives the service only
// the rights that it needs. Before the load, it takes each right away in turn,
// and /readyz has to name the missing one.
func guardedSite(aclVersion int) func(*testing.T, devstack.Options) *site {
	return func(t *testing.T, o devstack.Options) *site {
		rights := stacktest.SmallestRights(compatTopic)
		if aclVersion == 1 {
			rights = stacktest.WithoutGet(rights)
		}
		users := map[string][]stacktest.Right{"permitted": rights}
		for i := range rights {
			users[fmt.Sprint("without", i)] = slices.Delete(slices.Clone(rights), i, i+1)
		}

		as := func(user string) []string {
			return []string{"TXSVC_ROCKETMQ_ACCESS_KEY=" + user, "TXSVC_ROCKETMQ_SECRET_KEY=" + stacktest.Secret}
		}

		s := newSite(t, stacktest.Guarded(t, o, users))
		s.settings = as("permitted")
		s.reader.AccessKey = stacktest.Administrator
		s.reader.SecretKey = stacktest.Secret

		s.onTopicReady = func(e *servicetest.Env) {
			for i, right := range rights {
				restricted := e.Start(as(fmt.Sprint("without", i))...)
				err := await.Poll(servicetest.ReadyTimeout, func() error {
					if _, text := restricted.Page("/readyz"); !strings.Contains(text, right.String()) {
						return fmt.Errorf("without %s: got %s, want /readyz to name this right", right, text)
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
				restricted.Stop()
			}
		}
		return s
	}
}

func tlsSite(t *testing.T, o devstack.Options) *site {
	dir, options := e2e.BrokerTLS(t)
	o.JavaOptions = options

	s := plainSite(t, o)
	s.settings = []string{
		"TXSVC_ROCKETMQ_TLS_CA=" + dir + "/ca",
		"TXSVC_ROCKETMQ_TLS_CERT=" + dir + "/own-cert",
		"TXSVC_ROCKETMQ_TLS_KEY=" + dir + "/own-key",
	}
	return s
}

func rocksDBSite(t *testing.T, o devstack.Options) *site {
	maps.Copy(o.BrokerConfig, e2e.RocksDBHalves)
	return plainSite(t, o)
}

func slaveSite(t *testing.T, o devstack.Options) *site {
	maps.Copy(o.BrokerConfig, map[string]string{
		"brokerRole":        "SYNC_MASTER",
		"inSyncReplicas":    "2",
		"minInSyncReplicas": "2",
	})
	o.Slaves = true
	return plainSite(t, o)
}

func dledgerSite(t *testing.T, o devstack.Options) *site {
	s := plainSite(t, o)
	s.broker = devstack.BrokerName(1)

	group, err := rig.StartGroup(t.Context(), s.stack, s.broker, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s.withElection(t, group)
}

func controllerSite(t *testing.T, o devstack.Options) *site {
	s := plainSite(t, o)
	s.broker = devstack.BrokerName(1)

	group, err := rig.StartControlled(t.Context(), s.stack, s.broker)
	if err != nil {
		t.Fatal(err)
	}
	return s.withElection(t, group)
}

// withElection makes s.breakBroker kill the leader of a group of brokers. The
// load can go on only after an election.
func (s *site) withElection(t *testing.T, group *rig.BrokerGroup) *site {
	s.onTopicReady = func(e *servicetest.Env) {
		await.Success(t, time.Minute, func() error { return group.HaveTopics(e.Topic) })
	}

	s.breakBroker = func() {
		leader, err := group.Leader(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		group.Member(leader).Kill()
	}
	return s
}
