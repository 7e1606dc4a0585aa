package txn

import (
	"encoding/json"
	"time"
)

// This file has the form in which txsvc.losses stores truncations. Released
// programs read and rewrite the same rows, and drop keys that they do not know.
// So a state is stored as the flags that they use.

type storedTruncation struct {
	Topic     string
	Queue     Queue
	Offset    int64
	Time      time.Time
	Refilled  bool
	Checked   []string
	Watched   []WatchedGroup
	Held      bool
	Unproven  bool
	Suspected bool
}

// MarshalJSON returns the stored form.
func (t Truncation) MarshalJSON() ([]byte, error) {
	return json.Marshal(storedTruncation{
		Topic:     t.Topic,
		Queue:     t.Queue,
		Offset:    t.Offset,
		Time:      t.Time,
		Refilled:  t.Refilled,
		Checked:   t.Done,
		Watched:   t.Watched,
		Held:      t.State == TruncationHeld || t.State == TruncationSuspected,
		Unproven:  t.State == TruncationUnproven,
		Suspected: t.State == TruncationSuspected,
	})
}

// UnmarshalJSON reads the stored form.
func (t *Truncation) UnmarshalJSON(data []byte) error {
	var s storedTruncation
	if err := json.Unmarshal(data, &s); err != nil {
		return err
	}

	*t = Truncation{
		Topic:    s.Topic,
		Queue:    s.Queue,
		Offset:   s.Offset,
		Time:     s.Time,
		State:    s.state(),
		Refilled: s.Refilled,
		Watched:  s.Watched,
		Done:     s.Checked,
	}
	return nil
}

func (s *storedTruncation) state() TruncationState {
	switch {
	case s.Suspected:
		return TruncationSuspected
	case s.Unproven:
		return TruncationUnproven
	case s.Held:
		return TruncationHeld
	default:
		return TruncationReleased
	}
}

type storedGroup struct {
	Group       string
	Cut         int64
	Target      int64
	Settled     bool
	Run         string
	Consumers   []string
	DisturbedAt time.Time
	LoweredAt   time.Time
	Hidden      bool
	ResetsLeft  int
	ResetTaken  bool
	Pinned      bool
	PassedAt    time.Time
	PassedTo    int64
	Refusal     string
}

// MarshalJSON returns the stored form.
func (g WatchedGroup) MarshalJSON() ([]byte, error) {
	return json.Marshal(storedGroup{
		Group:       g.Group,
		Cut:         g.TruncationOffset,
		Target:      g.Target,
		Settled:     g.State == GroupStable,
		Run:         g.Incarnation,
		Consumers:   g.Consumers,
		DisturbedAt: g.QuietSince,
		LoweredAt:   g.LoweredAt,
		Hidden:      g.Hidden,
		ResetsLeft:  g.ResetsLeft,
		ResetTaken:  g.State == GroupResetTaken,
		Pinned:      g.State == GroupPinned,
		PassedAt:    g.PassedAt,
		PassedTo:    g.PassedTo,
		Refusal:     g.Refusal,
	})
}

// UnmarshalJSON reads the stored form.
func (g *WatchedGroup) UnmarshalJSON(data []byte) error {
	var s storedGroup
	if err := json.Unmarshal(data, &s); err != nil {
		return err
	}

	*g = WatchedGroup{
		Group:            s.Group,
		State:            s.state(),
		TruncationOffset: s.Cut,
		Target:           s.Target,
		Incarnation:      s.Run,
		Consumers:        s.Consumers,
		Hidden:           s.Hidden,
		Refusal:          s.Refusal,
		ResetsLeft:       s.ResetsLeft,
		QuietSince:       s.DisturbedAt,
		LoweredAt:        s.LoweredAt,
		PassedAt:         s.PassedAt,
		PassedTo:         s.PassedTo,
	}
	return nil
}

// state ranks the flags, because released programs can set several.
func (s *storedGroup) state() GroupState {
	switch {
	case s.Pinned:
		return GroupPinned
	case s.ResetsLeft > 0:
		return GroupAtRisk
	case s.Settled:
		return GroupStable
	case s.ResetTaken:
		return GroupResetTaken
	default:
		return GroupMoved
	}
}
