package operator

import (
	"context"
	"encoding/json/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Replayer hands dead letters to their group; deadletters.Service implements it.
type Replayer interface {
	// Replay calls progress with the counts so far. Errors are *txn.Error, unless ctx
	// has ended.
	Replay(
		ctx context.Context, f deadletters.Filter, dryRun bool, progress func(deadletters.Replayed),
	) (deadletters.Replayed, error)
}

// maxReplays limits the replays that run at once, because each holds a session of the
// database.
const maxReplays = 2

var (
	errTooManyReplays = &txn.Error{
		Code:       txn.CodeOverloaded,
		Detail:     "this instance has reached its limit of concurrent replays; nothing was changed",
		RetryAfter: txn.RetryAfter,
	}

	errReplayInterrupted = &txn.Error{
		Code:       txn.CodeOverloaded,
		Detail:     "the replay was interrupted, because this instance is stopping or has reloaded its kinds; repeat it",
		RetryAfter: txn.RetrySoon,
	}
)

// replayRequest is the schema ReplayRequest of openapi.yaml.
type replayRequest struct {
	filter deadletters.Filter
	reason string
	dryRun bool
}

// ReplayDeadLetters hands dead letters to their consumer group, and answers with lines
// of JSON while it runs.
func (h *Handlers) ReplayDeadLetters(w http.ResponseWriter, r *http.Request, data []byte) error {
	q, requestErr := decodeReplay(data)
	record := access.AuditRecord{Target: q.filter.Group, Filter: q.auditedFilter(), Reason: q.reason}
	q.filter = permit.RestrictDeadLetters(q.filter, access.Of(r.Context()))

	stream := h.openStream(w, r)
	defer stream.close()

	var result deadletters.Replayed
	err := h.Auditor.Run(w, r, record, http.StatusOK, func() (err error) {
		if requestErr != nil {
			return requestErr
		}
		result, err = h.runReplay(stream, &q)
		return err
	})
	if err != nil {
		return stream.fail(err)
	}

	stream.send(replayLineJSON{Result: q.encode(&result)}.encode())
	return nil
}

// runReplay runs a replay if there is room for it.
func (h *Handlers) runReplay(stream *lineStream, q *replayRequest) (deadletters.Replayed, error) {
	select {
	case h.replays <- struct{}{}:
		defer func() { <-h.replays }()
	default:
		return deadletters.Replayed{}, errTooManyReplays
	}

	var latest atomic.Pointer[deadletters.Replayed]
	latest.Store(&deadletters.Replayed{})

	progressCtx, stop := context.WithCancel(stream.ctx)
	var progressSender sync.WaitGroup
	defer progressSender.Wait()
	defer stop()

	// Send progress even while a step takes long, because load balancers close
	// connections that are silent.
	progressSender.Go(func() {
		for pause.For(progressCtx, progressInterval) {
			stream.send(replayLineJSON{Progress: q.encode(latest.Load())}.encode())
		}
	})

	result, err := h.Replayer.Replay(stream.ctx, q.filter, q.dryRun, func(p deadletters.Replayed) { latest.Store(&p) })
	if err != nil && stream.ctx.Err() != nil {
		return result, errReplayInterrupted
	}

	return result, err
}

// decodeReplay returns the zero value with an error, so that the audit record has no
// part of an invalid request.
func decodeReplay(data []byte) (replayRequest, error) {
	var d operationDecoder
	var f deadletters.Filter
	var again bool

	err := d.Object(data, func(text []byte) error {
		switch name := string(text); {
		case slices.Contains(input.DeadLetterFields, name):
			return d.Checked(func(value string) string { return input.SetDeadLetterFilter(&f, name, value) })
		case name == "again":
			return d.Bool(&again)
		default:
			return d.readField(text)
		}
	}, func() {
		switch {
		case f.Group == "":
			d.AddError("/group", "is required")
		case !f.Until.IsZero() && f.Until.Before(f.Since):
			d.AddError("/until", "must not be before since")
		default:
			d.complete()
		}
	})
	if err != nil {
		return replayRequest{}, err
	}

	if !again {
		f.State = deadletters.StateOpen
	}

	return replayRequest{filter: f, reason: d.reason, dryRun: *d.dryRun}, nil
}

// auditedFilter returns the filter of a valid request, for the audit record.
func (q *replayRequest) auditedFilter() []byte {
	f := &q.filter
	if f.Group == "" {
		return nil
	}

	filter, _ := json.Marshal(struct { // cannot fail
		spanJSON
		DryRun      bool   `json:"dry_run"`
		Again       bool   `json:"again,omitzero"`
		Transaction string `json:"transaction,omitzero"`
		MessageID   string `json:"message_id,omitzero"`
	}{
		spanJSON{Since: reply.Instant(f.Since), Until: reply.Instant(f.Until), Topic: f.Topic},
		q.dryRun, f.State == "", f.Transaction, f.MessageID,
	}, reply.Lenient)

	return filter
}

// replayLineJSON is the schema ReplayLine of openapi.yaml. One of its fields is set;
// lineStream.fail writes the line with an error.
type replayLineJSON struct {
	Progress *replayedJSON `json:"progress,omitzero"`
	Result   *replayedJSON `json:"result,omitzero"`
}

func (l replayLineJSON) encode() []byte {
	line, _ := json.Marshal(l, reply.Lenient) // strings and numbers only: cannot fail
	return line
}

type replayedJSON struct {
	DryRun   bool           `json:"dry_run"`
	Selected int64          `json:"selected"`
	Replayed int64          `json:"replayed"`
	Failed   int64          `json:"failed"`
	Repeats  int64          `json:"repeats"`
	Complete bool           `json:"complete"`
	Detail   reply.Optional `json:"detail"`
}

func (q *replayRequest) encode(r *deadletters.Replayed) *replayedJSON {
	return &replayedJSON{
		DryRun:   q.dryRun,
		Selected: r.Selected,
		Replayed: r.Replayed,
		Failed:   r.Failed,
		Repeats:  r.Repeats,
		Complete: r.Detail == "",
		Detail:   reply.Optional(r.Detail),
	}
}
