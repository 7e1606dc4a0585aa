package leases

import (
	"context"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var claimResent = statements.Get("claimResent")

// ClaimResent leases rows that a repair has made pending. It returns them in the
// order of the ids, except where that would break the order of a key.
func (s *Claims) ClaimResent(ctx context.Context, broker string, ids []string) ([]txn.Claim, error) {
	return s.claim(ctx, claimResent, stmt.Args{
		"broker": broker,
		"ids":    ids,
		"limit":  len(ids),
		"bytes":  txn.ClaimBytes,
	})
}
