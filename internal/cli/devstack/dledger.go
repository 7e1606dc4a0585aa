package devstack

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
)

// groupMembers is the size of a DLedger group: the smallest that still has a majority after it loses one process.
const groupMembers = 3

// Group is a broker whose log is replicated. It has several processes, and one of them is elected to accept messages.
type Group struct {
	stack   *Stack
	name    string
	members []*Process
	addrs   []string
}

// StartGroup starts another broker as a DLedger group of this name, and returns when it has a leader. The group ends with the stack.
// config has more lines for its broker.conf. Call StartGroup before others use the stack.
func (s *Stack) StartGroup(ctx context.Context, name string, config map[string]string) (*Group, error) {
	g := &Group{stack: s, name: name}
	choose := portChooser{used: map[int]bool{}}
	var ports []int
	var peers []string
	for i := range groupMembers {
		port := choose.choose(g.memberName(i), 0, 0, -2, 0, 1, 2)
		ports = append(ports, port)
		peers = append(peers, fmt.Sprintf("n%d-127.0.0.1:%d", i, port+2))
	}
	if choose.err != nil {
		return nil, choose.err
	}
	for i := range groupMembers {
		lines := map[string]string{
			"brokerRole": "SLAVE", "brokerId": strconv.Itoa(i + 1), // until the group has a leader
			"enableDLegerCommitLog": "true", "dLegerGroup": name, "dLegerPeers": strings.Join(peers, ";"), "dLegerSelfId": fmt.Sprintf("n%d", i),
		}
		maps.Copy(lines, config)
		g.add(ports[i], lines)
	}
	s.groups = append(s.groups, g)
	var starting errgroup.Group
	for _, p := range g.members {
		starting.Go(func() error { return p.Start(ctx) })
	}
	if err := starting.Wait(); err != nil {
		return nil, fmt.Errorf("devstack: %w", err)
	}
	return g, nil
}

// add defines the next process of the group. config has more lines for its broker.conf.
func (g *Group) add(port int, config map[string]string) *Process {
	i, lines := len(g.members), map[string]string{"brokerName": g.name}
	maps.Copy(lines, g.stack.opts.BrokerConfig)
	maps.Copy(lines, config)
	sp := masterOrSlave(g.stack, 0, g.memberName(i), port, lines, nil)
	sp.ready = func(ctx context.Context) error { return g.ready(ctx, i) }
	g.addrs = append(g.addrs, fmt.Sprintf("127.0.0.1:%d", port))
	g.members = append(g.members, g.stack.newProcess(sp))
	return g.members[i]
}

func (g *Group) memberName(i int) string { return fmt.Sprintf("%s-n%d", g.name, i) }

func (g *Group) ready(ctx context.Context, i int) error {
	if err := g.stack.brokerReady(ctx, g.members[i], g.name, g.addrs[i]); err != nil {
		return err
	}
	_, err := g.Leader(ctx)
	return err
}

// Members returns the number of processes.
func (g *Group) Members() int { return len(g.members) }

// Member returns the i-th process.
func (g *Group) Member(i int) *Process { return g.members[i] }

// Addr returns the address at which the i-th process accepts clients.
func (g *Group) Addr(i int) string { return g.addrs[i] }

// HaveTopics returns nil if all processes know the topics. Followers copy topics from their leader only every few seconds, so a
// follower that is elected too early lacks new topics.
func (g *Group) HaveTopics(topics ...string) error {
	for i := range g.members {
		known, err := os.ReadFile(filepath.Join(g.members[i].spec.dir, "store", "config", "topics.json"))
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

// Leader returns the index of the member that accepts messages, as far as the name server knows.
func (g *Group) Leader(ctx context.Context) (int, error) {
	info, err := clusterInfo(ctx, g.stack.Nameservers()[0])
	if err != nil {
		return 0, fmt.Errorf("asking the name server: %w", err)
	}
	master := regexp.MustCompile(`"` + regexp.QuoteMeta(g.name) + `":\{"brokerAddrs":\{"?0"?:"([^"]*)"`).FindStringSubmatch(info)
	if master == nil {
		return 0, errors.New("the group " + g.name + " has no leader")
	}
	i := slices.Index(g.addrs, master[1])
	if i < 0 {
		return 0, fmt.Errorf("the leader of %s is at %s, which is none of its processes", g.name, master[1])
	}
	return i, nil
}
