package deadletters

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Courier hands the dead letters of one queue to their group, and to no other.
type Courier interface {
	// Hand returns nil once the group is sure to get the letter. Users may see the
	// text of an error. Unless the error wraps ErrLetter or ErrTransient, it would also
	// hit all further letters.
	Hand(ctx context.Context, l *Letter) error
	// Repeats returns the number of other messages that the group reads again.
	Repeats() int64
}

// CourierOptions says what a Courier may do.
type CourierOptions struct {
	DryRun bool // change nothing
	// MayRewind allows moving the group back in a queue of its topic, which is the only
	// way to an ordered group behind a proxy.
	MayRewind bool
}

// The kinds of a Courier's errors.
var (
	ErrLetter    = errors.New("this dead letter cannot be replayed")
	ErrTransient = errors.New("the broker may accept a retry")
)

// Replayed says how far a replay has come.
type Replayed struct {
	Selected int64  // when the replay began; another replay may take some of them
	Replayed int64  // in a dry run: those that would be
	Failed   int64  // they stay open
	Repeats  int64  // other messages that the group reads again
	Detail   string // for users: why some letters have failed, or may be missing
}

const (
	// maxAttempts is how often in a row a replay tries a broker that is busy or silent.
	maxAttempts = 5
	// retryInterval is the pause after such an attempt, and while another replay holds
	// the queue.
	retryInterval = 200 * time.Millisecond
)

var errProxied = txn.Errorf(txn.CodeConflict,
	"the service is behind a proxy (TXSVC_PROXY), which does not let it read or replay dead letters")

// Replay hands the selected dead letters to f.Group, in the order in which each broker
// got them. It marks a letter only after the broker has accepted it, so a crash can
// repeat one batch, and loses nothing. Letters that come during the replay stay open.
// Replay calls progress after each batch.
func (s *Service) Replay(ctx context.Context, f Filter, dryRun bool, progress func(Replayed)) (Replayed, error) {
	if s.brokers == nil {
		return Replayed{}, errProxied
	}

	gaps, err := s.refresh(ctx, f.Group)
	if err != nil {
		return Replayed{}, databaseError(err)
	}
	cursors, err := s.index.Cursors(ctx, f.Group)
	if err != nil {
		return Replayed{}, databaseError(err)
	}

	r := &replay{Service: s, filter: s.narrow(f), dryRun: dryRun, progress: progress}
	r.result.Detail = gaps.detail()

	counts, err := s.index.Count(ctx, r.filter)
	if err != nil {
		return Replayed{}, databaseError(err)
	}
	for _, group := range counts {
		r.result.Selected += group.Count
	}
	progress(r.result)

	// A rewind also repeats the messages of other tenants and kinds.
	options := CourierOptions{DryRun: dryRun, MayRewind: f.Tenant == nil && len(f.Kinds) == 0}
	for _, c := range cursors {
		run := &queueReplay{replay: r, cursor: c, courier: s.brokers.NewCourier(c.Queue, options), next: c.First}
		if err := run.run(ctx); err != nil {
			return r.result, err
		}
	}

	return r.result, nil
}

// replay is one call of Service.Replay.
type replay struct {
	*Service
	filter   *Filter
	dryRun   bool
	progress func(Replayed)
	result   Replayed
}

// queueReplay is the part of a replay for one broker.
type queueReplay struct {
	*replay
	cursor  Cursor
	courier Courier

	next     int64 // the offset at which the next batch begins
	attempts int   // the transient failures in a row
	hasEnded bool  // the broker takes no more letters, so the others are only counted
}

func (r *queueReplay) run(ctx context.Context) error {
	earlierRepeats := r.result.Repeats

	for r.next < r.cursor.End {
		// Letters that were sent are marked even if the client has hung up.
		err := r.index.Take(context.WithoutCancel(ctx), r.cursor.Queue, r.filter, r.next, r.cursor.End,
			func(letters []Letter) []int64 { return r.send(ctx, letters) })
		if err != nil && !errors.Is(err, ErrBusy) {
			return databaseError(err)
		}

		r.result.Repeats = earlierRepeats + r.courier.Repeats()
		r.progress(r.result)

		if err != nil || r.attempts > 0 {
			pause.For(ctx, retryInterval)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}

	return nil
}

// send hands a batch over, and returns the offsets to mark. It leaves the rest of a
// slow batch for the next one, because the database ends a transaction that is idle.
func (r *queueReplay) send(ctx context.Context, letters []Letter) (sent []int64) {
	if len(letters) == 0 {
		r.next = r.cursor.End
	}

	start := time.Now()
	for i := range letters {
		if ctx.Err() != nil || time.Since(start) > r.timing.CallTimeout {
			break
		}

		wasHanded, mustRetry := r.hand(ctx, &letters[i])
		if mustRetry {
			break
		}

		r.next = letters[i].Offset + 1
		if wasHanded && !r.dryRun {
			sent = append(sent, letters[i].Offset)
		}
	}

	return sent
}

// hand tries one letter, and counts the outcome unless the letter gets another attempt.
func (r *queueReplay) hand(ctx context.Context, l *Letter) (wasHanded, mustRetry bool) {
	if r.hasEnded {
		r.result.Failed++
		return false, false
	}

	// A request that is cut off may still be executed, so the client cannot cut it off.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.timing.CallTimeout)
	defer cancel()

	err := r.courier.Hand(ctx, l)
	if errors.Is(err, ErrTransient) && r.attempts+1 < maxAttempts {
		r.attempts++
		return false, true
	}
	r.attempts = 0

	if err != nil {
		r.hasEnded = !errors.Is(err, ErrLetter)
		r.result.Failed++
		r.result.Detail = cmp.Or(r.result.Detail, err.Error())
		return false, false
	}

	r.result.Replayed++
	return true, false
}
