package health

import (
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const ms = time.Millisecond

var timing = txn.DefaultTiming()

// call makes successful calls, one after the other.
func call(b *Board, broker string, times ...time.Duration) {
	for _, took := range times {
		end := b.BeginCall(broker)
		time.Sleep(took)
		end(true)
	}
}

// usually gives a broker its usual time.
func usually(b *Board, broker string, took time.Duration) { call(b, broker, took, took, took) }

func answerProbe(b *Board, broker string) { b.BeginProbe(broker)(true) }

func refuse(b *Board, n int) {
	for range n {
		b.RecordNotStored("a", time.Now(), Refusing, "no")
	}
}

func fail(b *Board) { b.RecordNotStored("a", time.Now(), Failing, "no slave") }

// TestState observes broker a, which has answered a probe, and sometimes broker b.
func TestState(t *testing.T) {
	silence := maxMissedProbes * timing.ProbeInterval

	for name, tc := range map[string]struct {
		observe func(*Board)
		want    State
	}{
		"one probe":          {func(*Board) { time.Sleep(silence - 1) }, Healthy},
		"no further answers": {func(*Board) { time.Sleep(silence) }, Silent},
		"answers again":      {func(b *Board) { time.Sleep(silence); answerProbe(b, "a") }, Healthy},

		"far, beside a near one":  {func(b *Board) { usually(b, "b", ms); usually(b, "a", 50*ms) }, Distant},
		"a little further":        {func(b *Board) { usually(b, "b", 15*ms); usually(b, "a", 50*ms) }, Healthy},
		"far, like the other one": {func(b *Board) { usually(b, "b", 100*ms); usually(b, "a", 150*ms) }, Healthy},
		"far, beside an idle one": {func(b *Board) { answerProbe(b, "b"); usually(b, "a", 50*ms) }, Healthy},
		"far, beside the NORMAL topics of its proxy": {
			func(b *Board) { usually(b, txn.AnyQueue.Broker, ms); usually(b, "a", 50*ms) }, Healthy,
		},
		"far, and the other one refuses": {
			func(b *Board) { b.BeginCall("b")(false); usually(b, "a", 50*ms) }, Healthy,
		},
		"two late answers": {func(b *Board) { usually(b, "b", ms); call(b, "a", 900*ms, 900*ms) }, Healthy},
		"just below the limit of distance": {
			func(b *Board) { usually(b, "b", ms); usually(b, "a", 25*ms); usually(b, "a", 18*ms) }, Distant,
		},
		"near again": {func(b *Board) { usually(b, "b", ms); usually(b, "a", 50*ms); usually(b, "a", ms) }, Healthy},

		"a reply is due":     {func(b *Board) { b.BeginCall("a"); time.Sleep(50*ms - 1) }, Healthy},
		"a reply is overdue": {func(b *Board) { b.BeginCall("a"); time.Sleep(50 * ms) }, Slow},
		"a probe is overdue": {func(b *Board) { b.BeginProbe("a"); time.Sleep(50 * ms) }, Slow},
		"far, and a reply is due": {
			func(b *Board) { usually(b, "a", 60*ms); b.BeginCall("a"); time.Sleep(119 * ms) }, Healthy,
		},
		"far, and a reply is overdue": {
			func(b *Board) { usually(b, "a", 60*ms); b.BeginCall("a"); time.Sleep(120 * ms) }, Slow,
		},
		"always late":   {func(b *Board) { usually(b, "a", 200*ms) }, Slow},
		"in time again": {func(b *Board) { usually(b, "a", 200*ms); usually(b, "a", ms) }, Healthy},
		"late calls, and quick probes": {func(b *Board) {
			usually(b, "a", 200*ms)
			for range 5 {
				answerProbe(b, "a")
			}
		}, Slow},
		"late long ago": {func(b *Board) {
			usually(b, "a", 200*ms)
			time.Sleep(observationTTL)
			for range 3 {
				answerProbe(b, "a")
			}
		}, Healthy},

		"two refusals":   {func(b *Board) { refuse(b, 2) }, Healthy},
		"three refusals": {func(b *Board) { refuse(b, 3) }, Refusing},
		"refusals with a success in between": {
			func(b *Board) { refuse(b, 2); b.RecordStored("a", time.Now()); refuse(b, 2) }, Healthy,
		},
		"not stored safely":   {fail, Failing},
		"the reason changes":  {func(b *Board) { fail(b); refuse(b, 1) }, Refusing},
		"failing, and silent": {func(b *Board) { fail(b); time.Sleep(silence) }, Silent},
		"stores again":        {func(b *Board) { fail(b); time.Sleep(ms); b.RecordStored("a", time.Now()) }, Healthy},
		"an earlier message is stored": {
			func(b *Board) { fail(b); b.RecordStored("a", time.Now().Add(-ms)) }, Failing,
		},
		"an earlier message fails": {func(b *Board) {
			b.RecordStored("a", time.Now())
			b.RecordNotStored("a", time.Now().Add(-ms), Failing, "timeout")
		}, Healthy},
		"the outage is ended": {func(b *Board) { refuse(b, 3); b.EndOutage("a"); refuse(b, 2) }, Healthy},
		"suspended":           {func(b *Board) { b.Suspend("a", time.Second); time.Sleep(time.Second - 1) }, Failing},
		"suspended earlier":   {func(b *Board) { b.Suspend("a", time.Second); time.Sleep(time.Second) }, Healthy},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := NewBoard(timing)
			answerProbe(b, "a")

			tc.observe(b)
			if got := b.State("a"); got != tc.want {
				t.Errorf("%s: got %s, want %s", name, got, tc.want)
			}
		})
	}
}

// TestNewBroker: a broker has the same time to answer its first probe as any later one.
func TestNewBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBoard(timing)
		time.Sleep(time.Minute)

		var got []State
		for range maxMissedProbes + 1 {
			b.BeginProbe("a")(false)
			got = append(got, b.State("a"))
			time.Sleep(timing.ProbeInterval)
		}

		if want := []State{Unknown, Unknown, Unknown, Unknown, Silent}; !slices.Equal(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

// TestFarBrokerDoesNotFlap: the answers take up to a fifth more or less than the
// usual time, and the state is read each millisecond.
func TestFarBrokerDoesNotFlap(t *testing.T) {
	for usual, want := range map[time.Duration]State{
		24 * ms: Distant, 50 * ms: Distant, 150 * ms: Distant, 400 * ms: Slow,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := NewBoard(timing)
			step := func(i int) {
				answerProbe(b, "far")
				call(b, "near", ms)
				call(b, "far", usual*time.Duration(80+i*17%41)/100)
			}
			for i := range 10 {
				step(i)
			}

			var load sync.WaitGroup
			load.Go(func() {
				for i := range 100 {
					step(i)
				}
			})

			got := make(map[State]bool)
			for range 80 * usual / ms {
				got[b.State("far")] = true
				time.Sleep(ms)
			}
			load.Wait()

			if !maps.Equal(got, map[State]bool{want: true}) {
				t.Errorf("%s away: got the states %v, want only %s", usual, got, want)
			}
		})
	}
}

func TestOutageBeginsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBoard(timing)
		since := time.Now()

		first := b.RecordNotStored("a", since, Failing, "timeout")
		time.Sleep(time.Second)
		second := b.RecordNotStored("a", time.Now(), Failing, "no slave")
		if !first || second {
			t.Errorf("got a beginning: %t and %t, want only the first", first, second)
		}

		if got, ok := b.Outage("a"); !ok || !got.Since.Equal(since) || got.Why != "no slave" {
			t.Errorf("got %+v, %t, want the first time with the last reason", got, ok)
		}
	})
}
