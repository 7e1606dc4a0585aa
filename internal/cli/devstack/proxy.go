package devstack

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// loopbackProxy is the compiled java/LoopbackProxy.java.
//
//go:embed java/LoopbackProxy.class
var loopbackProxy string

// ProxyClasspath returns the Java class path of RocketMQ's proxy. The first call makes Maven download it.
func ProxyClasspath(ctx context.Context, version string, progress func(step string)) (string, error) {
	return Classpath(ctx, "rocketmq-proxy-"+version, progress, Artifact{"org.apache.rocketmq", "rocketmq-proxy", version})
}

// startProxy starts the proxy. The brokers must be running, because the proxy creates a topic of its own at its start.
func (s *Stack) startProxy(ctx context.Context) error {
	classpath, err := ProxyClasspath(ctx, s.opts.RocketMQVersion, s.opts.Progress)
	if err != nil {
		return err
	}
	config, err := json.Marshal(map[string]any{
		"rocketMQClusterName": "DefaultCluster", "namesrvAddr": s.Nameservers()[0], "proxyMode": "CLUSTER",
		"grpcServerPort": s.ports.Proxy, "localServeAddr": "127.0.0.1",
	})
	if err != nil {
		return err
	}
	s.opts.Progress("starting RocketMQ's proxy")
	const name, configFile = "proxy", "proxy.json"
	home := s.dir.join("rocketmq", name)
	// Some clients use TLS by default, and accept any certificate.
	options := []string{"-Xmx256m", "-XX:TieredStopAtLevel=1", "-Dtls.server.mode=permissive"}
	sp := s.JavaSpec(name, classpath+string(os.PathListSeparator)+"classes", "the proxy is up", options,
		"txsvc.LoopbackProxy", "-pc", filepath.Join(home, configFile))
	sp.Env = append(sp.Env, "RMQ_PROXY_HOME="+home, "ROCKETMQ_HOME="+home)
	prepareHome := sp.Prepare
	sp.Prepare = func() error {
		files := map[string]string{configFile: string(config), "classes/txsvc/LoopbackProxy.class": loopbackProxy}
		return errors.Join(prepareHome(), writeHomeFiles(home, files))
	}
	s.proxy = s.newProcess(sp)
	for attempt := 1; ; attempt++ { // on a busy machine, the proxy's first request to the broker times out, and the proxy ends
		err := s.proxy.Start(ctx)
		if err == nil || attempt == 3 || errors.Is(err, errPortTaken) || ctx.Err() != nil {
			return err
		}
	}
}

// Proxy returns the process of the proxy, if Options.Proxy is set.
func (s *Stack) Proxy() *Process { return s.proxy }

// ProxyAddress returns the address for clients of RocketMQ 5, if Options.Proxy is set.
func (s *Stack) ProxyAddress() string { return fmt.Sprintf("127.0.0.1:%d", s.ports.Proxy) }

// OrderGroup creates or changes a consumer group, so that a proxy gives its consumers the messages of each queue in order. Brokers
// create other groups on first use, without order.
func (s *Stack) OrderGroup(ctx context.Context, group string) error {
	config, err := json.Marshal(map[string]any{"groupName": group, "consumeMessageOrderly": true})
	if err != nil {
		return err
	}
	for _, broker := range s.brokers {
		if _, err := request(ctx, broker.spec.addr, codeUpdateGroup, string(config)); err != nil {
			return fmt.Errorf("devstack: creating the consumer group %q: %w", group, err)
		}
	}
	return nil
}
