package rig

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// groupMembers is the size of a DLedger group: the smallest that still has a
// majority after it loses one process.
const groupMembers = 3

// BrokerGroup is a broker whose log is replicated. It has several processes, and one
// of them is elected to accept messages.
type BrokerGroup struct {
	stack   *devstack.Stack
	name    string
	members []*devstack.Process
	addrs   []string
}

// StartGroup starts another broker as a DLedger group of this name, and returns
// when it has a leader. The group ends with the stack. config has more lines
// for its broker.conf. Call StartGroup before others use the stack.
func StartGroup(ctx context.Context, s *devstack.Stack, name string, config map[string]string) (*BrokerGroup, error) {
	g := &BrokerGroup{stack: s, name: name}
	ports, err := devstack.FreePorts(groupMembers, -2, 0, 1, 2)
	if err != nil {
		return nil, err
	}

	var peers []string
	for i, port := range ports {
		peers = append(peers, fmt.Sprintf("n%d-%s", i, address(port+2)))
	}

	for i := range groupMembers {
		lines := map[string]string{
			"brokerRole":            "SLAVE",
			"brokerId":              strconv.Itoa(i + 1), // until the group has a leader
			"enableDLegerCommitLog": "true",
			"dLegerGroup":           name,
			"dLegerPeers":           strings.Join(peers, ";"),
			"dLegerSelfId":          fmt.Sprintf("n%d", i),
		}
		maps.Copy(lines, config)
		g.add(ports[i], lines)
	}

	var starting errgroup.Group
	for _, p := range g.members {
		starting.Go(func() error { return p.Start(ctx) })
	}
	if err := starting.Wait(); err != nil {
		return nil, fmt.Errorf("rig: %w", err)
	}

	return g, nil
}

// StartControlled is like [StartGroup], but starts a master and a slave, and a
// controller that elects the master. The master confirms a message when all
// replicas that are in sync have it.
func StartControlled(ctx context.Context, s *devstack.Stack, name string) (*BrokerGroup, error) {
	return startControlled(ctx, s, name, false, map[string]string{"allAckInSyncStateSet": "true"})
}

// startControlled takes more lines for broker.conf. With unclean, the controller
// also elects a slave that is not in sync.
func startControlled(
	ctx context.Context, s *devstack.Stack, name string, unclean bool, config map[string]string,
) (*BrokerGroup, error) {
	ports, err := devstack.FreePorts(3, -2, 0, 1)
	if err != nil {
		return nil, err
	}

	g := &BrokerGroup{stack: s, name: name}
	addr := address(ports[0])
	const mainClass = "org.apache.rocketmq.controller.ControllerStartup"
	controller := s.Add(s.RocketMQSpec("controller", mainClass, []string{"-Xmx256m"}, map[string]string{
		"controllerDLegerGroup":    "controller",
		"controllerDLegerPeers":    "n0-" + addr,
		"controllerDLegerSelfId":   "n0",
		"controllerStorePath":      storeDir(s, "controller"),
		"bindAddress":              "127.0.0.1",
		"enableElectUncleanMaster": strconv.FormatBool(unclean),
	}))

	for _, port := range ports[1:] {
		lines := map[string]string{
			"enableControllerMode": "true",
			"controllerAddr":       addr,
			"brokerRole":           "SLAVE",
			"brokerId":             "-1",
		}
		maps.Copy(lines, config)
		g.add(port, lines)
	}

	for _, p := range append([]*devstack.Process{controller}, g.members...) {
		if err := p.Start(ctx); err != nil {
			return nil, fmt.Errorf("rig: %w", err)
		}
	}

	return g, nil
}

// add defines the next process of the group. config has more lines for its
// broker.conf.
func (g *BrokerGroup) add(port int, config map[string]string) {
	sp := g.stack.BrokerSpec(g.memberName(len(g.members)), g.name, port, config)
	registered := sp.Ready
	sp.Ready = func(ctx context.Context, p *devstack.Process) error {
		if err := registered(ctx, p); err != nil {
			return err
		}
		_, err := g.Leader(ctx)
		return err
	}

	g.addrs = append(g.addrs, address(port))
	g.members = append(g.members, g.stack.Add(sp))
}

func (g *BrokerGroup) memberName(i int) string { return fmt.Sprintf("%s-n%d", g.name, i) }

// Members returns the number of processes.
func (g *BrokerGroup) Members() int { return len(g.members) }

// Member returns the i-th process.
func (g *BrokerGroup) Member(i int) *devstack.Process { return g.members[i] }

// Addr returns the address at which the i-th process accepts clients.
func (g *BrokerGroup) Addr(i int) string { return g.addrs[i] }

// HaveTopics returns nil if all processes know the topics. Followers copy
// topics from their leader only every few seconds, so a follower that is
// elected too early lacks new topics.
func (g *BrokerGroup) HaveTopics(topics ...string) error {
	for i := range g.members {
		known, err := os.ReadFile(filepath.Join(g.members[i].Spec().Dir, "store", "config", "topics.json"))
		if err != nil {
			return err
		}
		for _, topic := range topics {
			if !strings.Contains(string(known), `"`+topic+`"`) {
				return fmt.Errorf("%s does not know topic %s", g.memberName(i), topic)
			}
		}
	}

	return nil
}

// Leader returns the index of the member that accepts messages, as far as the
// name server knows.
func (g *BrokerGroup) Leader(ctx context.Context) (int, error) {
	info, err := devstack.ClusterInfo(ctx, g.stack.Nameservers()[0])
	if err != nil {
		return 0, fmt.Errorf("asking the name server: %w", err)
	}

	masterAddr := regexp.MustCompile(`"` + regexp.QuoteMeta(g.name) + `":\{"brokerAddrs":\{"?0"?:"([^"]*)"`)
	master := masterAddr.FindStringSubmatch(info)
	if master == nil {
		return 0, errors.New("the group " + g.name + " has no leader")
	}

	i := slices.Index(g.addrs, master[1])
	if i < 0 {
		return 0, fmt.Errorf("the leader of %s is at %s, which is none of its processes", g.name, master[1])
	}

	return i, nil
}
