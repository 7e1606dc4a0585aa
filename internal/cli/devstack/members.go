package devstack

import (
	"context"
	"fmt"
	"regexp"
)

// IdleSlave returns a slave of the i-th broker, for a stack without Options.Slaves. The slave registers as a member of the broker's
// group, and copies nothing, because its master has no port for slaves. The caller has to start it, and it ends with the stack.
// Call IdleSlave before others use the stack.
func (s *Stack) IdleSlave(i int) (*Process, error) {
	p, _, err := s.member(i, BrokerName(i)+"-idle-slave", map[string]string{"brokerRole": "SLAVE", "brokerId": "1"})
	return p, err
}

// StandIn returns a second master for the store of the i-th broker, and its address. Only one of the two may run at a time. After
// [Stack.CutLog], clients cannot tell the stand-in from a slave that has taken over. The caller has to start it, and it ends with
// the stack. Call StandIn before others use the stack.
func (s *Stack) StandIn(i int) (*Process, string, error) {
	return s.member(i, BrokerName(i)+"-stand-in", map[string]string{"storePathRootDir": s.dir.join("rocketmq", BrokerName(i), "store")})
}

// member defines another process in the group of the i-th broker. config has more lines for its broker.conf.
func (s *Stack) member(i int, name string, config map[string]string) (*Process, string, error) {
	choose := portChooser{used: map[int]bool{}}
	port := choose.choose(name, 0, 0, -2, 0, 1)
	if choose.err != nil {
		return nil, "", choose.err
	}
	for key, value := range s.opts.BrokerConfig {
		if _, set := config[key]; !set {
			config[key] = value
		}
	}
	var p *Process
	p = s.newProcess(masterOrSlave(s, i, name, port, config, func() *Process { return p }))
	s.others = append(s.others, p)
	return p, fmt.Sprintf("127.0.0.1:%d", port), nil
}

// Lists reports whether the proxy's route of the topic has the master of the i-th broker, and a slave of it. A proxy keeps a
// route for 20 s before it asks the name server again.
func (p *Proxy) Lists(ctx context.Context, topic string, i int) (master, slave bool, err error) {
	route, err := requestWith(ctx, p.Remoting, codeRoute, fmt.Sprintf(`{"topic":%q}`, topic), "")
	if err != nil {
		return false, false, fmt.Errorf("devstack: asking the proxy for a route: %w", err)
	}
	has := func(id string) bool {
		return regexp.MustCompile(`"brokerAddrs":\{([^}]*,)?"?` + id + `"?:[^}]*\},"brokerName":"` + BrokerName(i) + `"`).MatchString(route)
	}
	return has("0"), has("1"), nil
}
