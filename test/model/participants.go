package model

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// externalKinds returns the external kinds of a schedule. The service asks the
// participants of some kinds. For the others, it learns a decision only if the
// participant sends it.
func externalKinds(roll *world.Roll) []*txn.Kind {
	destination := txn.Destination{Topic: topic, Selector: byKey{}}
	expires := []time.Duration{roll.Within(5 * time.Second), longExpiry}[roll.Below(2)]

	kind := func(name string, with func(k *txn.Kind)) *txn.Kind {
		k := &txn.Kind{
			Name:        name,
			Destination: destination,
			Timeout:     2 * time.Second,
			Local:       txn.LocalExternal,
			External: txn.External{
				ExpiresAfter:  expires,
				Checked:       true,
				CheckAfter:    roll.Within(2 * time.Second),
				CheckInterval: time.Second,
			},
		}
		with(k)
		return k
	}

	return []*txn.Kind{
		kind("external", func(*txn.Kind) {}),
		kind("external unasked", func(k *txn.Kind) { k.External.Checked = false }),
		kind("external outbox", func(k *txn.Kind) { k.Via = txn.ViaOutbox }),
		kind("external ordered", func(k *txn.Kind) { k.Ordered = true }),
		kind("external ordered outbox", func(k *txn.Kind) {
			k.Via = txn.ViaOutbox
			k.Ordered = true
		}),
		kind("external fallback", func(k *txn.Kind) { k.Fallback = txn.FallbackOutbox }),
	}
}

// longExpiry is longer than any fault. So the service must learn of a
// participant's decision before this expiry.
const longExpiry = time.Minute

// parties stands for the participants' own databases. The service's rows have
// to agree with the decisions here.
type parties struct {
	mu        sync.Mutex
	decisions map[string]txn.Decision // their decisions, by id
	started   map[string]bool         // ids for which a participant has been started
	disputed  map[string]bool         // ids for which a second client sends a competing decision
	unknown   map[string]bool         // ids about which the participant has answered "unknown" after the expiry
}

func newParties() *parties {
	return &parties{
		decisions: make(map[string]txn.Decision),
		started:   make(map[string]bool),
		disputed:  make(map[string]bool),
		unknown:   make(map[string]bool),
	}
}

// markStarted returns true for the first caller with this id.
func (p *parties) markStarted(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	first := !p.started[id]
	p.started[id] = true
	return first
}

// participate lets the participant of a transaction decide, after it has learnt
// that the transaction is prepared.
func (m *model) participate(id string) {
	if !m.parties.markStarted(id) {
		return
	}

	roll := m.w.Roll("participant", id, "")
	decision := txn.DecisionCommit
	silent := roll.Chance(.3)
	disputed := roll.Chance(.3)
	if roll.Chance(.3) {
		decision = txn.DecisionRollback
	}
	at := roll.Within([]time.Duration{10 * time.Millisecond, 2 * time.Second, 8 * time.Second}[roll.Below(3)])

	others := []string{id, "t0", "t1"} // the batch for the competing decision, which may hit other transactions, too
	if disputed {
		m.parties.mu.Lock()
		for _, other := range others {
			m.parties.disputed[other] = true
		}
		m.parties.mu.Unlock()
	}

	m.requests.Add(1)
	m.w.After(at, func() {
		defer m.requests.Done()
		m.parties.mu.Lock()
		m.parties.decisions[id] = decision
		m.parties.mu.Unlock()
		m.w.Trace("participant", "decides %s of %s", decision, id)
		if !silent {
			m.sendDecisions("participant "+id, decision, id)
		}
	})

	if !disputed {
		return
	}
	other := txn.DecisionRollback
	if decision == txn.DecisionRollback {
		other = txn.DecisionCommit
	}

	m.requests.Add(1)
	m.w.After(max(0, at+roll.Between(-10*time.Millisecond, 10*time.Millisecond)), func() {
		defer m.requests.Done()
		m.sendDecisions("foe "+id, other, others...)
	})
}

// sendDecisions sends decisions to one of the processes, and repeats them if
// the answer allows it.
func (m *model) sendDecisions(who string, d txn.Decision, ids ...string) {
	for range 3 {
		p := m.pickProcess(who)
		asked := make([]txn.DecisionRequest, len(ids))
		for i, id := range ids {
			asked[i] = txn.DecisionRequest{ID: id, Decision: d}
		}

		answers := make(chan []txn.DecisionAnswer, 1)
		wait := m.w.Roll(who, "waits", "").Chance(.2)
		go func() { answers <- p.service.Decide(context.Background(), txn.Author{By: txn.ByAPI}, wait, asked...) }()

		again := true
		select {
		case <-p.life.Dead():
		case list := <-answers:
			if p.life.IsDead() {
				break
			}
			again = false
			for i, id := range ids {
				a := list[i]
				m.judge.checkDecision(id, d, a)
				retryable := []txn.Code{txn.CodeDatabaseUnavailable, txn.CodeOverloaded}
				if a.Err != nil && slices.Contains(retryable, txn.CodeOf(a.Err)) {
					again = true
				}
			}
		}

		if !again {
			return
		}
		time.Sleep(m.w.Roll(who, "again", "").Within(2 * time.Second))
	}
}

// asker lets one process ask the participants.
type asker struct {
	m    *model
	life *world.Life
}

func (m *model) asker(life *world.Life) asker { return asker{m, life} }

// Ask implements inquirer.Asker. The question and the answer can get lost.
func (a asker) Ask(ctx context.Context, p txn.Prepared) (txn.CheckAnswer, bool) {
	roll := a.m.w.Roll(a.life.Name, "asks", p.ID)
	silence := txn.CheckAnswer{State: txn.StateUnknown, Why: "no answer"}

	if !a.life.Pass("ask"+p.ID) || !world.Sleep(ctx, roll.Within(20*time.Millisecond)) {
		return silence, true
	}
	if lost := roll.Chance(.3) && !a.m.w.IsCalm(); lost {
		return silence, true
	}

	a.m.parties.mu.Lock()
	decisions, isDecided := a.m.parties.decisions[p.ID]
	if !isDecided && p.Expired {
		a.m.parties.unknown[p.ID] = true
	}
	a.m.parties.mu.Unlock()

	if !world.Sleep(ctx, roll.Within(20*time.Millisecond)) || !a.life.Pass("asked"+p.ID) {
		return silence, true
	}

	switch decisions {
	case txn.DecisionCommit:
		return txn.CheckAnswer{State: txn.StateCommitted}, true
	case txn.DecisionRollback:
		return txn.CheckAnswer{State: txn.StateRolledBack}, true
	default:
		return txn.CheckAnswer{State: txn.StateUnknown, Result: string(txn.StateUnknown)}, true
	}
}
