package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/txsvc/txsvc/test/harness/rig"
)

const (
	readyTimeout = 2 * time.Minute // a JVM compiles its contender first
	stopTimeout  = 20 * time.Second
)

// process is a running contender.
type process struct {
	*rig.Process
	// profiles is the address for CPU profiles. It is empty unless the process
	// is the service and the run writes a profile.
	profiles      string
	otherReplicas []*process // more replicas
	isJVM         bool
}

// replicas returns this process and its further replicas.
func (p *process) replicas() []*process { return append([]*process{p}, p.otherReplicas...) }

// addresses returns the addresses of all replicas, in the format of package load.
func (p *process) addresses() string {
	list := make([]string, 0, 1+len(p.otherReplicas))
	for _, one := range p.replicas() {
		list = append(list, one.Address)
	}
	return strings.Join(list, ",")
}

// attach gives the contender its process, which runs until stopAll. Contenders with the
// same command share one.
//
// Without -rows, no process is restarted for a turn: a JVM needs a minute to warm up,
// and a new session of PostgreSQL has a page fault for each shared buffer that it touches.
func (b *bench) attach(ctx context.Context, c *contender) error {
	// Retention would otherwise delete these rows during the turns of other contenders.
	if b.Rows > 0 {
		b.stopWhere(func(p *process) bool { return !p.isJVM })
	}

	command, err := c.start("127.0.0.1:0")
	if err != nil {
		return err
	}

	key := fmt.Sprint(command)
	if b.processes[key] == nil {
		p, err := b.serve(ctx, c)
		if err != nil {
			return err
		}
		if b.processes == nil {
			b.processes = make(map[string]*process)
		}
		b.processes[key] = p
	}

	c.running = b.processes[key]
	if c.kind != "" {
		c.apiKey = b.apiKey
	}

	return nil
}

// stopAll stops the processes of attach.
func (b *bench) stopAll() { b.stopWhere(func(*process) bool { return true }) }

func (b *bench) stopWhere(matches func(*process) bool) {
	for key, p := range b.processes {
		if matches(p) {
			p.stop()
			delete(b.processes, key)
		}
	}
}

// serve starts the replicas of a contender, and returns when they are ready.
func (b *bench) serve(ctx context.Context, c *contender) (*process, error) {
	p, err := b.serveOne(ctx, c)
	for n := 1; n < b.Replicas && err == nil; n++ {
		var one *process
		if one, err = b.serveOne(ctx, c); err == nil {
			p.otherReplicas = append(p.otherReplicas, one)
		}
	}

	if err != nil && p != nil {
		p.stop()
	}
	return p, err
}

func (b *bench) serveOne(ctx context.Context, c *contender) (*process, error) {
	address, err := rig.FreeAddress()
	if err != nil {
		return nil, err
	}
	command, err := c.start(address)
	if err != nil {
		return nil, err
	}

	if command.args[0] == b.txsvc {
		if err := b.ensureAPIKey(ctx); err != nil {
			return nil, err
		}
		c.apiKey = b.apiKey
	}

	profiles := ""
	if b.Profile != "" && command.args[0] == b.txsvc {
		if profiles, err = rig.FreeAddress(); err != nil {
			return nil, err
		}
		command.env = append(command.env, "PROFILE_LISTEN="+profiles)
	}

	launched, err := rig.Launch(rig.Program{
		Args:    command.args,
		Env:     command.env,
		Address: address,
		Log:     filepath.Join(cmp.Or(b.logDir, b.dir), c.name+".log"),
	})
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", c.name, err)
	}

	p := &process{Process: launched, profiles: profiles, isJVM: c.isJVM}
	if err := p.Await(ctx, "/readyz", readyTimeout); err != nil {
		p.stop()
		text, _ := os.ReadFile(p.Log)
		return nil, fmt.Errorf("starting %s: %w\n%s", c.name, err, text[max(0, len(text)-2000):])
	}

	return p, nil
}

// stop stops each replica in turn.
func (p *process) stop() {
	for _, one := range p.otherReplicas {
		one.stop()
	}

	_ = p.Stop(stopTimeout) // a JVM never exits with 0 on SIGTERM
}
