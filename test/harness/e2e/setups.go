package e2e

import (
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/ca"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// RocksDBHalves makes a broker store half messages in RocksDB, in a separate topic.
var RocksDBHalves = map[string]string{"transRocksDBEnable": "true", "transWriteOriginTransHalfEnable": "false"}

// NewProxiedEnv returns an environment whose service reaches the brokers only
// through a RocketMQ proxy. The test itself reads from the brokers directly.
func NewProxiedEnv(t *testing.T) (*servicetest.Env, *rig.Proxy) {
	t.Helper()
	stack, databaseURL := stacktest.Lent(t, devstack.Options{Brokers: 2})
	return NewProxiedEnvOn(t, stack, databaseURL)
}

// NewProxiedEnvOn is like NewProxiedEnv, on a given stack and database.
func NewProxiedEnvOn(t *testing.T, stack *devstack.Stack, databaseURL string) (*servicetest.Env, *rig.Proxy) {
	t.Helper()
	proxy, err := rig.StartProxy(t.Context(), stack)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Pause) // an idle proxy needs CPU time; the stack's next test resumes it

	e := servicetest.NewEnvOn(t, databaseURL, stack.Nameservers())
	e.UseDeadlines()
	for _, b := range e.MQ.Status().Brokers {
		share := remoting.QueueData{
			Broker: b.Name,
			Read:   servicetest.Queues,
			Write:  servicetest.Queues,
			Perm:   remoting.PermRead | remoting.PermWrite,
		}
		await.Success(t, servicetest.ReadyTimeout, func() error {
			return e.MQ.Admin().ChangeTopic(t.Context(), e.Topic, share, "+message.type=FIFO")
		})
	}

	e.Nameservers = nil
	e.AllowCopies = true
	return e, proxy
}

// BrokerTLS returns a directory with certificates, and the options with which
// RocketMQ's servers use them.
func BrokerTLS(t *testing.T) (string, []string) {
	t.Helper()
	issuer := ca.New(t)
	broker := issuer.Issue(t, "broker", "127.0.0.1")
	own := issuer.Issue(t, "txsvc")
	dir := WriteFiles(t, map[string][]byte{
		"ca":       issuer.PEM,
		"others":   ca.New(t).PEM,
		"cert":     broker.Cert,
		"key":      broker.Key,
		"own-cert": own.Cert,
		"own-key":  own.Key,
	})

	return dir, []string{
		"-Dtls.server.mode=permissive", "-Dtls.test.mode.enable=false",
		"-Dtls.server.certPath=" + dir + "/cert", "-Dtls.server.keyPath=" + dir + "/key",
		"-Dtls.server.need.client.auth=require", "-Dtls.server.authClient=true",
		"-Dtls.server.trustCertPath=" + dir + "/ca",
	}
}
