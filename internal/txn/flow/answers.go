package flow

import (
	"context"
	"errors"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/fingerprint"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// errLeaderLeft is the answer for a follower whose leader's client hung up before
// anything was done; see the type flight.
var errLeaderLeft = txn.IDBusy(nil, "the client of another request with the same id has hung up; "+
	"nothing was changed, try again")

// errOtherConfiguration is the answer for a follower that cannot share the
// leader's answer, because a kind may have got another name.
var errOtherConfiguration = txn.IDBusy(nil, "another request with the same id was running; try again")

// follow waits until the deadline for f, the running request with the same id.
// It returns the answer of f, or an error if the two requests differ in
// content.
func (s *Service) follow(ctx context.Context, f *flight, r *submission, deadline time.Time) (*txn.Transaction, error) {
	if err := f.await(ctx, r.pass, deadline); err != nil {
		return nil, err
	}

	if f.leaderLeft {
		return nil, errLeaderLeft
	}
	if f.transaction == nil && f.err == nil {
		return nil, txn.Errorf(txn.CodeInternal, "the request with the same id ended without an answer")
	}

	isSame := fingerprint.Equal(f.leader.Fingerprint, r.Fingerprint)
	if f.metOtherKind || !isSame && f.service != s {
		return nil, errOtherConfiguration
	}

	if !isSame {
		if f.transaction == nil && !isFinalRejection(f.err) {
			return nil, txn.IDBusy(nil, "a different request with the same id was running and has failed; try again")
		}
		return nil, mismatchError(r.Request.ID)
	}

	if f.err != nil {
		return nil, replayedError(f.err)
	}
	t := *f.transaction
	t.Replayed = true
	return &t, nil
}

// replayAnswer answers a request whose id already has a row, or has an attempt
// with an unknown outcome.
func replayAnswer(t *txn.Transaction, repeated txn.Fingerprint) (*txn.Transaction, error) {
	same := fingerprint.Equal(t.Fingerprint, repeated)
	switch {
	case !same && t.State == txn.StateUnknown:
		return nil, txn.IDBusy(nil, "it is not known yet whether another request with this id is committed; try again")
	case !same:
		return nil, mismatchError(t.ID)
	case t.Rejection != nil:
		return nil, replayedError(rejectionError(t))
	}

	t.Replayed = true
	return t, nil
}

// replayedError returns the error of an earlier request for a repeated one. It sets
// Replayed only if the error is final.
func replayedError(err error) error {
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || !e.Final {
		return err
	}

	repeated := *e
	repeated.Replayed = true
	return &repeated
}

func mismatchError(id string) *txn.Error {
	return &txn.Error{
		Code:          txn.CodeIdempotencyMismatch,
		Detail:        "this id was used for a request with different content",
		TransactionID: id,
	}
}

func rejectionError(t *txn.Transaction) *txn.Error {
	return &txn.Error{
		Code:          txn.CodeRejected,
		Detail:        t.Rejection.Detail(),
		Rejection:     t.Rejection,
		Final:         true,
		TransactionID: t.ID,
	}
}

// unknownTransaction is the answer while the outcome of an attempt is still
// being found out.
func unknownTransaction(a *txn.Attempt) *txn.Transaction {
	return &txn.Transaction{
		ID:        a.Request.ID,
		Tenant:    a.Request.Tenant,
		Kind:      a.Kind.Name,
		State:     txn.StateUnknown,
		Delivery:  txn.DeliveryNone,
		ShardKey:  a.Request.ShardKey,
		Topic:     a.Kind.Topic,
		Tag:       a.Request.Tag,
		Route:     a.Route,
		MessageID: a.Half.UniqKey,
		CreatedAt: a.CreatedAt,
	}
}

// databaseError turns the error of a failed Store call into a
// CodeDatabaseUnavailable error. It keeps the Store's own explanation if there
// is one.
func databaseError(err error) error {
	if e, ok := errors.AsType[*txn.Error](err); ok && e.Code == txn.CodeDatabaseUnavailable {
		return txn.DatabaseUnavailable(err, "%s", e.Detail)
	}
	return txn.DatabaseUnavailable(err, "the database did not answer")
}

// nothingChanged is added to the errors of requests whose local transaction has
// not begun.
const nothingChanged = "nothing was changed"

// isFinalRejection reports whether the error is the stored, final answer of an id.
func isFinalRejection(err error) bool {
	e, ok := errors.AsType[*txn.Error](err)
	return ok && e.Code == txn.CodeRejected && e.Final
}

func countOutcome(series *metrics.KindSeries, t *txn.Transaction, err error) {
	if counter, ok := series.Outcomes[outcomeLabel(t, err)]; ok {
		counter().Inc()
	}
}

// outcomeLabel is empty for a client's mistake, because no transaction was tried.
func outcomeLabel(t *txn.Transaction, err error) string {
	if err != nil {
		switch code := txn.CodeOf(err); {
		case isFinalRejection(err):
			return "rejected"
		case code == txn.CodeInvalidRequest, code == txn.CodePayloadTooLarge, code == txn.CodeIdempotencyMismatch:
			return ""
		default:
			return "failed"
		}
	}

	if t.Replayed {
		return "replayed"
	}
	return string(t.State)
}
