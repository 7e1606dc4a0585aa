package devstack

import (
	"context"
	"errors"
	"fmt"
)

const controllerMain = "org.apache.rocketmq.controller.ControllerStartup"

// StartControlled is like [Stack.StartGroup], but starts a master and a slave, and a controller that elects the master. The master
// confirms a message when all replicas that are in sync have it.
func (s *Stack) StartControlled(ctx context.Context, name string) (*Group, error) {
	g := &Group{stack: s, name: name}
	choose := portChooser{used: map[int]bool{}}
	addr := fmt.Sprintf("127.0.0.1:%d", choose.choose("the controller", 0, 0, 0))
	var controller *Process
	sp := rocketmqSpec(s, "controller", controllerMain, []string{"-Xmx256m"}, map[string]string{
		"controllerDLegerGroup": "controller", "controllerDLegerPeers": "n0-" + addr, "controllerDLegerSelfId": "n0",
		"controllerStorePath": s.dir.join("rocketmq", "controller", "store"), "bindAddress": "127.0.0.1",
	})
	sp.ready = func(context.Context) error {
		if !controller.booted() {
			return errors.New("it has not said that it is up")
		}
		return nil
	}
	controller = s.newProcess(sp)
	all := []*Process{controller}
	for i := range 2 {
		all = append(all, g.add(choose.choose(g.memberName(i), 0, 0, -2, 0, 1), map[string]string{
			"enableControllerMode": "true", "controllerAddr": addr, "allAckInSyncStateSet": "true", "brokerRole": "SLAVE", "brokerId": "-1",
		}))
	}
	if choose.err != nil {
		return nil, choose.err
	}
	s.others, s.groups = append(s.others, controller), append(s.groups, g)
	for _, p := range all {
		if err := p.Start(ctx); err != nil {
			return nil, fmt.Errorf("devstack: %w", err)
		}
	}
	return g, nil
}
