package devstack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// brokerReady returns nil if the broker has logged that it is up, if the name
// server knows its address, and if the broker itself answers. The log is
// necessary, because the name server may still know the broker from before its
// restart. The broker writes this line after it has registered.
func (s *Stack) brokerReady(ctx context.Context, p *Process) error {
	name := p.spec.broker
	addr := p.spec.addr
	if !p.booted() {
		return errors.New("it has not reported that it is up")
	}

	if err := s.checkRegistered(ctx, name, addr); err != nil {
		_ = s.forceRegistration(ctx, addr) // if this fails, the broker still registers within 10 s
		return err
	}

	// Ask for the configuration, which costs the broker nothing. A request for
	// its runtime info would make it scan its timers. On a busy machine that
	// takes longer than a try of Ready, and each retry would slow the broker
	// down further.
	_, err := request(ctx, addr, codeBrokerConfig, "")
	// A broker with access control refuses the request, but is up.
	if refused := new(refusal); errors.As(err, &refused) {
		return nil
	}
	return err
}

// namesrvReady returns nil if the name server answers, and knows every broker
// that answers.
func (s *Stack) namesrvReady(ctx context.Context, _ *Process) error {
	if _, err := ClusterInfo(ctx, s.Nameservers()[0]); err != nil {
		return err
	}

	for _, p := range slices.Concat(s.brokers, s.others) {
		name := p.spec.broker
		addr := p.spec.addr
		if addr == "" || !p.booted() || s.checkRegistered(ctx, name, addr) == nil {
			continue
		}

		if s.forceRegistration(ctx, addr) == nil && slices.Contains(s.brokers, p) { // the broker may be paused
			return s.checkRegistered(ctx, name, addr)
		}
	}
	return nil
}

// bootSuccess is what RocketMQ's servers print when they are up.
const bootSuccess = "boot success"

func (p *Process) booted() bool { return strings.Contains(p.Output(), bootSuccess) }

func (s *Stack) checkRegistered(ctx context.Context, name, addr string) error {
	info, err := ClusterInfo(ctx, s.Nameservers()[0])
	if err != nil {
		return fmt.Errorf("asking the name server: %w", err)
	}

	if !strings.Contains(info, `"`+name+`"`) || !strings.Contains(info, `"`+addr+`"`) {
		return fmt.Errorf("the name server does not know %s at %s", name, addr)
	}
	return nil
}

// forceRegistration makes a broker register with the name server at once.
// Brokers do that whenever their permission is set, so this function sets it to
// its current value (AdminBrokerProcessor.updateBrokerConfig).
func (s *Stack) forceRegistration(ctx context.Context, addr string) error {
	permission := "6" // read and write, which is the default
	if configured := s.opts.BrokerConfig["brokerPermission"]; configured != "" {
		permission = configured
	}

	_, err := request(ctx, addr, codeUpdateBrokerConfig, "brokerPermission="+permission+"\n")
	return err
}
