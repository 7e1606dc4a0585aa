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

// ProxyClasspath returns the Java class path of RocketMQ's proxy. The first
// call makes Maven download it.
func ProxyClasspath(ctx context.Context, version string, progress func(step string)) (string, error) {
	return Classpath(ctx, "rocketmq-proxy-"+version, progress,
		Artifact{"org.apache.rocketmq", "rocketmq-proxy", version})
}

// maxProxyStarts is how often a proxy is started before its start fails. A proxy
// ends if it cannot create a topic of its own within a fixed 3 s per request.
// LoopbackProxy warms the JVM up for that, but a broker on a busy machine can
// still be too slow.
const maxProxyStarts = 3

// ProxySpec describes a proxy. If remotingPort is 0, the proxy serves only
// gRPC, on loopback. Otherwise it also serves older clients, and listens on all
// interfaces, because RocketMQ has no setting for that.
func (s *Stack) ProxySpec(ctx context.Context, grpcPort, remotingPort int) (Spec, error) {
	classpath, err := ProxyClasspath(ctx, s.opts.RocketMQVersion, s.opts.Progress)
	if err != nil {
		return Spec{}, err
	}

	settings := map[string]any{
		"rocketMQClusterName": "DefaultCluster",
		"namesrvAddr":         s.Nameservers()[0],
		"proxyMode":           "CLUSTER",
		"grpcServerPort":      grpcPort,
		"localServeAddr":      "127.0.0.1",
	}
	// Some clients use TLS by default, and accept any certificate.
	modeOption := "-Dtls.server.mode=permissive"
	if remotingPort != 0 {
		modeOption = "-Dtxsvc.remoting=true"
		settings["remotingListenPort"] = remotingPort
		settings["remotingAccessAddr"] = "127.0.0.1"
	}
	config, err := json.Marshal(settings)
	if err != nil {
		return Spec{}, err
	}

	const name, configFile = "proxy", "proxy.json"
	home := s.dir.join("rocketmq", name)
	options := []string{"-Xmx256m", "-XX:TieredStopAtLevel=1", "-Dtxsvc.nameserver=" + s.Nameservers()[0], modeOption}
	sp := s.JavaSpec(name, classpath+string(os.PathListSeparator)+"classes", "the proxy is up", options,
		"txsvc.LoopbackProxy", "-pc", filepath.Join(home, configFile))
	sp.Env = append(sp.Env, "RMQ_PROXY_HOME="+home, "ROCKETMQ_HOME="+home)
	sp.maxStarts = maxProxyStarts

	prepareHome := sp.Prepare
	sp.Prepare = func() error {
		files := map[string]string{configFile: string(config), "classes/txsvc/LoopbackProxy.class": loopbackProxy}
		return errors.Join(prepareHome(), writeHomeFiles(home, files))
	}

	return sp, nil
}

func (s *Stack) startProxy(ctx context.Context) error {
	sp, err := s.ProxySpec(ctx, s.ports.Proxy, 0)
	if err != nil {
		return err
	}

	s.opts.Progress("starting RocketMQ's proxy")
	s.proxy = s.newProcess(sp)
	return s.proxy.Start(ctx)
}

// Proxy returns the process of the proxy, if Options.Proxy is set.
func (s *Stack) Proxy() *Process { return s.proxy }

// ProxyAddress returns the address for clients of RocketMQ 5, if Options.Proxy
// is set.
func (s *Stack) ProxyAddress() string { return fmt.Sprintf("127.0.0.1:%d", s.ports.Proxy) }

// OrderGroup creates or changes a consumer group, so that a proxy gives its
// consumers the messages of each queue in order. Brokers create other groups on
// first use, without order.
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
