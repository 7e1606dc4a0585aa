package flow

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/fingerprint"
)

// This file answers a repeated request after the configuration has changed. The
// stored answer must win over a refusal, because a client that is told "nothing
// changed" sends its order again with a new id. A valid new request runs none of
// this code.

// ReplayOr answers a request that the present configuration refuses. It returns
// the stored answer if an earlier configuration has accepted the same request,
// and otherwise the refusal, or CodeIdempotencyMismatch if another request has
// the id. r.Kind is empty if no kind has r.Path. Errors are *Error.
func (s *Service) ReplayOr(ctx context.Context, r txn.Request, refusal error) (*txn.Transaction, error) {
	if !txn.IsID(r.ID) {
		return nil, refusal
	}

	// No configuration accepts a malformed request, but a row may still have
	// its hash. So only a stored answer replaces its refusal.
	t, err := s.replayRefused(ctx, r, refusal)
	if err != nil && !isFinalRejection(err) && r.IsMalformed() {
		return nil, refusal
	}

	return t, err
}

func (s *Service) replayRefused(ctx context.Context, r txn.Request, refusal error) (*txn.Transaction, error) {
	earlier, err := s.findForRefused(ctx, txn.FullID(r.Tenant, r.ID))
	if err != nil {
		return nil, err
	}
	if earlier == nil || earlier.Tenant != r.Tenant {
		return nil, refusal
	}

	// A key that may use the kind gets what a valid request would get. Other
	// keys learn nothing about a transaction that they may not see.
	known, isConfigured := s.kinds[r.Kind]
	isForbidden := txn.CodeOf(refusal) == txn.CodeForbidden
	if (isForbidden || !isConfigured) && !r.MaySee(earlier) {
		return nil, refusal
	}

	kind := known.kind
	if !isConfigured {
		kind = &txn.Kind{Name: r.Kind}
	}

	r.Kind, err = s.meantKind(ctx, &r, earlier)
	if err != nil {
		return nil, err
	}
	if r.Kind == "" && earlier.State != txn.StateUnknown { // the path was never that of this transaction
		return nil, refusal
	}

	t, err := replayAnswer(earlier, fingerprint.For(&r, kind, earlier))
	if isForbidden && txn.CodeOf(err) == txn.CodeIdempotencyMismatch {
		return nil, refusal
	}
	if isConfigured {
		countOutcome(known.metrics, t, err)
	}

	return t, err
}

// findForRefused returns the transaction with the full id, or nil. It first
// waits for a running request with that id, which a configuration from before a
// reload may have accepted.
func (s *Service) findForRefused(ctx context.Context, id string) (*txn.Transaction, error) {
	pass, err := s.gate.Enter(ctx, s.refusedClass)
	if err != nil {
		return nil, err
	}
	defer pass.Leave(false)

	if running := s.flights.find(id); running != nil {
		if err := running.await(ctx, pass, running.followUntil()); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, s.config.Timing.ReplayTime())
	defer cancel()

	return s.findByID(ctx, id, nil)
}

// meantKind returns the name of the kind with which a request is compared to an
// earlier transaction. A request at a path names no kind, so it means the
// transaction's kind if that kind had the path then.
func (s *Service) meantKind(ctx context.Context, r *txn.Request, earlier *txn.Transaction) (string, error) {
	if r.Path == "" || r.Kind == earlier.Kind || earlier.Kind == txn.PublishKind {
		return r.Kind, nil
	}

	// After a kind is renamed, a key may have only the new name.
	_, stillExists := s.kinds[earlier.Kind]
	seesOldName := r.MaySee(earlier)
	seesNewName := !stillExists && r.Kind != "" && r.MaySeeAs(earlier, r.Kind)
	if !seesOldName && !seesNewName {
		return r.Kind, nil
	}

	origin, err := s.originOf(ctx, earlier.ID)
	if err != nil {
		return "", err
	}

	// Without a stored path, two kinds that both exist count as different endpoints.
	// A guess must not show a transaction to a key that may not see its kind.
	mayHaveHadPath := origin.PathUnknown && seesOldName && (!stillExists || r.Kind == "")
	if origin.Path == r.Path || mayHaveHadPath {
		return earlier.Kind, nil
	}

	return r.Kind, nil
}

func (s *Service) originOf(ctx context.Context, id string) (txn.Origin, error) {
	if s.config.Origins == nil {
		return txn.Origin{}, nil
	}

	origin, err := s.config.Origins.Origin(ctx, id)
	if err != nil {
		return origin, txn.WithNote(databaseError(err), nothingChanged)
	}
	return origin, nil
}
