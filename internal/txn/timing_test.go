package txn

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestDefaultTimingIsValid(t *testing.T) {
	kinds := []*Kind{
		{Name: "short", Timeout: time.Millisecond},
		{Name: "long", Timeout: time.Minute, Options: Options{Ordered: true}},
	}
	if err := DefaultTiming().Validate(kinds); err != nil {
		t.Error(err)
	}
}

func TestTimingIsRefused(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Timing, *Kind)
		want   string
	}{
		"nothing":  {func(t *Timing, _ *Kind) { t.Slack = 0 }, "Slack is not positive"},
		"no tries": {func(t *Timing, _ *Kind) { t.LocalRuns = 0 }, "LocalRuns is not positive"},
		"lease shorter than a call": {
			func(t *Timing, _ *Kind) { t.CallTimeout = t.Lease() },
			"a delivery ends before its lease does",
		},
		"lease shorter than an end": {
			func(t *Timing, _ *Kind) { t.EndTimeout = t.Lease() },
			"reply while its lease lasts",
		},
		"impatient of slaves":      {func(t *Timing, _ *Kind) { t.SendTimeout = slaveTimeout }, "without its slave"},
		"blind to slow slaves":     {func(t *Timing, _ *Kind) { t.ShortTimeout = slaveTimeout }, "is noticed"},
		"fence for longer than it": {func(t *Timing, _ *Kind) { t.FenceTimeout = t.OutcomeTimeout }, "a fence times out"},
		"pause of accepted lists": {
			func(t *Timing, _ *Kind) { t.AcceptPause = t.AcceptedPollInterval },
			"all replicas know",
		},
		"kind without a timeout":   {func(_ *Timing, k *Kind) { k.Timeout = 0 }, "kind orders: the timeout 0s"},
		"kind with a long timeout": {func(t *Timing, k *Kind) { k.Timeout = MaxLocalTimeout + 1 }, "kind orders"},
	} {
		t.Run(name, func(t *testing.T) {
			timing := DefaultTiming()
			kind := &Kind{Name: "orders", Timeout: time.Second}

			tc.change(&timing, kind)
			err := timing.Validate([]*Kind{kind})
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q in it", err, tc.want)
			}
		})
	}
}

// TestAnAnswerFindsItsConnection: a connection lasts longer than any request on
// it, including a request that follows another one with the same id.
func TestAnAnswerFindsItsConnection(t *testing.T) {
	timing := DefaultTiming()
	for _, kind := range []*Kind{
		{Timeout: time.Millisecond},
		{Timeout: 5 * time.Second},
		{Timeout: time.Minute, Options: Options{Ordered: true}},
		{Timeout: time.Second, Options: Options{Via: ViaOutbox}},
	} {
		by := timing.AnswerTimeout([]*Kind{kind})
		if follower := timing.BodyTimeout + timing.Stages(kind).Total() + FollowSlack; by <= follower {
			t.Errorf("timeout %s: the connection ends after %s, a follower may wait for %s", kind.Timeout, by, follower)
		}

		runs := time.Duration(timing.LocalRuns) * kind.Timeout
		if half := MaxSendTries * timing.SendTimeout; kind.Via != ViaOutbox && by < timing.BodyTimeout+runs+half {
			t.Errorf("timeout %s: the connection ends after %s, all runs and half messages take %s",
				kind.Timeout, by, runs+half)
		}
	}
}

// TestBoundOfLists: openapi.yaml says how long after its created_at a
// transaction can appear in lists. A stage can use the time that earlier ones
// have left, so the bound has to cover all stages before the end of the half
// message.
func TestBoundOfLists(t *testing.T) {
	document, err := os.ReadFile("../../openapi.yaml")
	match := regexp.MustCompile("commits within (\\d+) s plus (\\d+) times its `timeout`").FindSubmatch(document)
	if err != nil || match == nil {
		t.Fatalf("openapi.yaml states no bound (%v)", err)
	}
	seconds, _ := strconv.Atoi(string(match[1]))
	times, _ := strconv.Atoi(string(match[2]))

	for _, timeout := range []time.Duration{MinLocalTimeout, time.Second, MaxLocalTimeout} {
		for _, kind := range []*Kind{
			{}, {Options: Options{Via: ViaOutbox}}, {Options: Options{Ordered: true, Fallback: FallbackOutbox}},
			{
				Local:    LocalExternal,
				External: External{HoldsKey: true},
				Options:  Options{Ordered: true, Fallback: FallbackOutbox},
			},
		} {
			kind.Timeout = timeout
			b := DefaultTiming().Stages(kind)

			bound := time.Duration(seconds)*time.Second + time.Duration(times)*timeout
			if got := b.Total() - b.End; got > bound {
				t.Errorf("%+v: a row can appear after %s, want at most %s", kind, got, bound)
			}
		}
	}
}
