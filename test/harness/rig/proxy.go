package rig

import (
	"context"
	"fmt"
	"regexp"
	"sync"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// Proxy is a RocketMQ 5 proxy in front of the brokers.
type Proxy struct {
	*devstack.Process
	Remoting string // address of the port for older clients
	GRPC     string // address of the port for clients of version 5
}

// proxies has the proxy of each stack, because a stack may serve several tests.
var proxies sync.Map

// StartProxy starts a proxy, or returns the one that the stack has. Maven
// fetches it the first time.
func StartProxy(ctx context.Context, s *devstack.Stack) (*Proxy, error) {
	if known, ok := proxies.Load(s); ok {
		return known.(*Proxy), nil
	}

	ports, err := devstack.FreePorts(2, 0)
	if err != nil {
		return nil, err
	}
	sp, err := s.ProxySpec(ctx, ports[1], ports[0])
	if err != nil {
		return nil, err
	}

	p := &Proxy{Process: s.Add(sp), Remoting: address(ports[0]), GRPC: address(ports[1])}
	if err := p.Start(ctx); err != nil {
		return nil, fmt.Errorf("rig: %w", err)
	}

	proxies.Store(s, p)
	return p, nil
}

// ListsBroker reports whether the proxy's route of the topic has the master of the
// i-th broker, and a slave of it. A proxy keeps a route for 20 s before it asks
// the name server again.
func (p *Proxy) ListsBroker(ctx context.Context, topic string, i int) (master, slave bool, err error) {
	const codeRoute = 105
	route, err := devstack.Request(ctx, p.Remoting, codeRoute, fmt.Sprintf(`{"topic":%q}`, topic), "")
	if err != nil {
		return false, false, fmt.Errorf("rig: asking the proxy for a route: %w", err)
	}

	has := func(id string) bool {
		return regexp.MustCompile(`"brokerAddrs":\{([^}]*,)?"?` + id + `"?:[^}]*\},"brokerName":"` +
			devstack.BrokerName(i) + `"`).MatchString(route)
	}
	return has("0"), has("1"), nil
}
