// Package rig adds test-only parts to a development stack: a database standby,
// replicated brokers, a proxy, and faults such as a power cut. Its servers end
// with the stack. Add them before other goroutines use the stack.
//
// The fault suite and the benchmark both use it to run programs ([Launch]), to
// delay or break their networks ([Link]), and to read what is visible ([Queue]).
package rig

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// IndexThread is the name of the thread with which a broker writes its consume
// queues and its index; see [PauseThread].
const IndexThread = "ReputMessageService"

func address(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// storeDir returns the directory in which a RocketMQ process keeps its data.
func storeDir(s *devstack.Stack, process string) string {
	return filepath.Join(s.Dir(), "rocketmq", process, "store")
}

// OtherNamesrv returns a second name server and its address. The caller has to
// start it. A broker registers there if the address is in the broker's
// namesrvAddr; see devstack.Stack.ReconfigureBroker.
func OtherNamesrv(s *devstack.Stack) (*devstack.Process, string, error) {
	ports, err := devstack.FreePorts(1, 0)
	if err != nil {
		return nil, "", err
	}

	sp := s.NamesrvSpec("other-namesrv", ports[0])
	addr := address(ports[0])
	sp.Ready = func(ctx context.Context, _ *devstack.Process) error {
		_, err := devstack.ClusterInfo(ctx, addr)
		return err
	}

	return s.Add(sp), addr, nil
}

// IdleSlave returns a slave of the i-th broker, for a stack without
// Options.Slaves. The slave registers as a member of the broker's group, and
// copies nothing, because its master has no port for slaves. The caller has to
// start it.
func IdleSlave(s *devstack.Stack, i int) (*devstack.Process, error) {
	p, _, err := addMember(s, i, "idle-slave", map[string]string{"brokerRole": "SLAVE", "brokerId": "1"})
	return p, err
}

// StandIn returns a second master for the store of the i-th broker, and its
// address. Only one of the two may run at a time. After [CutLog], clients
// cannot tell the stand-in from a slave that has taken over. The caller has to
// start it.
func StandIn(s *devstack.Stack, i int) (*devstack.Process, string, error) {
	return addMember(s, i, "stand-in", map[string]string{"storePathRootDir": storeDir(s, devstack.BrokerName(i))})
}

// addMember defines another process in the group of the i-th broker. config has
// more lines for its broker.conf.
func addMember(s *devstack.Stack, i int, role string, config map[string]string) (*devstack.Process, string, error) {
	ports, err := devstack.FreePorts(1, -2, 0, 1)
	if err != nil {
		return nil, "", err
	}

	broker := devstack.BrokerName(i)
	return s.Add(s.BrokerSpec(broker+"-"+role, broker, ports[0], config)), address(ports[0]), nil
}
