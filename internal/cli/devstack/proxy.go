package devstack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Proxy is a RocketMQ 5 proxy in front of the brokers.
type Proxy struct {
	*Process
	Remoting string // address of the port for older clients
	GRPC     string // address of the port for clients of version 5
}

// StartProxy starts a proxy, or returns the one that the stack has. It ends with the stack. Maven fetches it the first time.
func (s *Stack) StartProxy(ctx context.Context) (*Proxy, error) {
	if s.proxy != nil {
		return s.proxy, nil
	}
	version := s.opts.RocketMQVersion
	classpath, err := Classpath(ctx, "rocketmq-proxy-"+version, s.opts.Progress, Artifact{"org.apache.rocketmq", "rocketmq-proxy", version})
	if err != nil {
		return nil, err
	}
	choose := portChooser{used: map[int]bool{}}
	port, grpc := choose.choose("the proxy", 0, 0, 0), choose.choose("the proxy's gRPC server", 0, 0, 0)
	if choose.err != nil {
		return nil, choose.err
	}
	const name = "proxy"
	home := s.dir.join("rocketmq", name)
	conf := filepath.Join(home, "rmq-proxy.json")
	config, err := json.Marshal(map[string]any{
		"rocketMQClusterName": "DefaultCluster", "namesrvAddr": strings.Join(s.Nameservers(), ";"), "proxyMode": "CLUSTER",
		"remotingListenPort": port, "remotingAccessAddr": "127.0.0.1", "grpcServerPort": grpc, "localServeAddr": "127.0.0.1",
	})
	if err != nil {
		return nil, err
	}
	var p *Process
	p = s.newProcess(spec{
		name: name, dir: home, env: append(javaEnv(), "RMQ_PROXY_HOME="+home, "ROCKETMQ_HOME="+home), log: s.dir.log(name),
		args: javaCommandLine(s.install.java, classpath, home, append([]string{"-Xmx256m"}, s.opts.JavaOptions...),
			"org.apache.rocketmq.proxy.ProxyStartup", "-pc", conf),
		prepare: func() error { return errors.Join(freshHome(home), os.WriteFile(conf, config, 0o600)) },
		orderly: syscall.SIGTERM, immediate: syscall.SIGKILL, timerSlack: s.opts.TimerSlack,
		ready: func(context.Context) error {
			if !strings.Contains(p.said(), "startup successfully") {
				return errors.New("it has not said that it is up")
			}
			return nil
		},
	})
	s.others = append(s.others, p)
	if err := p.Start(ctx); err != nil {
		return nil, fmt.Errorf("devstack: %w", err)
	}
	s.proxy = &Proxy{Process: p, Remoting: fmt.Sprintf("127.0.0.1:%d", port), GRPC: fmt.Sprintf("127.0.0.1:%d", grpc)}
	return s.proxy, nil
}
