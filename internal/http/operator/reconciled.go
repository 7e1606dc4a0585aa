package operator

import (
	"context"
	"encoding/json/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// progressInterval is the time between two lines of progress.
const progressInterval = time.Second

// ReconcileInLines runs a reconciliation, and passes findings and progress to
// send, each as the schema ReconciliationLine of openapi.yaml. send must be
// safe for concurrent use. It returns the line of the result. txsvc reconcile
// also calls it, so that the command prints the same with and without a
// service.
func ReconcileInLines(
	ctx context.Context, r Reconciler, q txn.Reconciliation, send func(line []byte),
) (result []byte, err error) {
	who := access.Of(ctx)
	var latest atomic.Pointer[txn.Reconciled]
	sendProgress := func() { send(lineJSON{Progress: encodeReconciled(who, latest.Load())}.encode()) }

	progressCtx, stop := context.WithCancel(ctx)
	var progressSender sync.WaitGroup
	defer progressSender.Wait()
	defer stop()

	// Send progress even while a step takes long, because load balancers close
	// connections that are silent.
	progressSender.Go(func() {
		for pause.For(progressCtx, progressInterval) {
			latest.CompareAndSwap(nil, &txn.Reconciled{Since: q.Since, Until: q.Until})
			sendProgress()
		}
	})

	onFinding := func(f txn.Finding) {
		send(lineJSON{Finding: &findingJSON{
			Verdict:     f.Verdict,
			ID:          txn.ClientID(who.OwnTenant(), f.ID),
			MessageID:   reply.Optional(f.MessageID),
			Topic:       f.Topic,
			Queue:       reply.QueueOf(f.Queue),
			Copies:      f.Copies,
			DeliveredAt: reply.Instant(f.At),
		}}.encode())
	}
	onProgress := func(progress txn.Reconciled) {
		if latest.Swap(&progress) == nil {
			sendProgress()
		}
	}

	done, err := r.Reconcile(ctx, q, onFinding, onProgress)
	if err != nil {
		return nil, err
	}

	return lineJSON{Result: encodeReconciled(who, &done)}.encode(), nil
}

// ReconciliationRecord returns the parts of a repair's audit record that come
// from its request.
func ReconciliationRecord(q *txn.Reconciliation) access.AuditRecord {
	span := spanJSON{Since: reply.Instant(q.Since), Until: reply.Instant(q.Until), Topic: q.Topic}
	filter, _ := json.Marshal(span, reply.Lenient) // cannot fail

	return access.AuditRecord{Filter: filter, Reason: q.Reason}
}

type spanJSON struct {
	Since reply.Instant `json:"since,omitzero"`
	Until reply.Instant `json:"until,omitzero"`
	Topic string        `json:"topic,omitzero"`
}

// lineJSON is the schema ReconciliationLine of openapi.yaml. One of its fields
// is set.
type lineJSON struct {
	Finding  *findingJSON    `json:"finding,omitzero"`
	Progress *reconciledJSON `json:"progress,omitzero"`
	Result   *reconciledJSON `json:"result,omitzero"`
	Error    *reply.Problem  `json:"error,omitzero"`
}

func (l lineJSON) encode() []byte {
	line, _ := json.Marshal(l, reply.Lenient) // strings, numbers and times only: cannot fail
	return line
}

type findingJSON struct {
	Verdict     txn.Verdict    `json:"verdict"`
	ID          string         `json:"id"`
	MessageID   reply.Optional `json:"message_id"`
	Topic       string         `json:"topic"`
	Queue       reply.Queue    `json:"queue"`
	Copies      int            `json:"copies"`
	DeliveredAt reply.Instant  `json:"delivered_at"`
}

type reconciledJSON struct {
	Whole       bool             `json:"whole"`
	Since       reply.Instant    `json:"since"`
	Until       reply.Instant    `json:"until"`
	Reached     reply.Instant    `json:"reached"`
	Compared    int64            `json:"compared"`
	Pending     int64            `json:"pending"`
	Missing     int64            `json:"missing"`
	WithoutBody int64            `json:"without_body"`
	WithoutRow  int64            `json:"without_row,omitzero"`
	Resent      int64            `json:"resent"`
	Unsent      int64            `json:"unsent"`
	Doubled     int64            `json:"doubled"`
	Expired     int64            `json:"expired"`
	Unchecked   int64            `json:"unchecked"`
	Unreadable  []string         `json:"unreadable"`
	Groups      []groupAheadJSON `json:"groups"`
}

func encodeReconciled(who *access.Principal, r *txn.Reconciled) *reconciledJSON {
	return &reconciledJSON{
		Whole:       r.IsWhole(),
		Since:       reply.Instant(r.Since),
		Until:       reply.Instant(r.Until),
		Reached:     reply.Instant(r.Reached),
		Compared:    r.Compared,
		Pending:     r.Pending,
		Missing:     r.Missing,
		WithoutBody: r.WithoutBody,
		Resent:      r.Resent,
		Unsent:      r.Unsent,
		Doubled:     r.Doubled,
		Expired:     r.Expired,
		Unchecked:   r.Unchecked,
		WithoutRow:  r.WithoutRow,
		Unreadable:  r.Unreadable,
		Groups:      encodeGroups(who, r.Groups),
	}
}

type groupAheadJSON struct {
	Group   string      `json:"group"`
	Topic   string      `json:"topic"`
	Queue   reply.Queue `json:"queue"`
	Offset  int64       `json:"offset"`
	Cut     int64       `json:"cut"`
	Reason  string      `json:"reason,omitzero"`
	Command string      `json:"command,omitzero"`
}

// encodeGroups leaves out the groups of topics that the principal may not use.
func encodeGroups(who *access.Principal, groups []txn.GroupAhead) (list []groupAheadJSON) {
	for _, g := range groups {
		if who.MayTopic(g.Topic) {
			list = append(list, groupAheadJSON{
				Group:   g.Group,
				Topic:   g.Topic,
				Queue:   reply.QueueOf(g.Queue),
				Offset:  g.Offset,
				Cut:     g.TruncationOffset,
				Reason:  g.Reason,
				Command: g.Command,
			})
		}
	}

	return list
}
