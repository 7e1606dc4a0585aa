package worker

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// ClaimLimit is the largest number of rows in one claim.
const ClaimLimit = 1000

// Claim runs a query for rows with their bodies, as soon as the share has room
// for the most that the query can return. Afterwards the share keeps only the
// size of the bodies.
//
// The end of ctx does not cancel a query that has begun, and the caller must
// finish the rows. The database may commit a cancelled claim, and its rows would
// then wait for their leases to end, as after a crash.
func Claim(
	ctx context.Context, memory *quota.Share, query func(context.Context) ([]txn.Claim, error),
) ([]txn.Claim, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := memory.Wait(ctx, txn.ClaimBytes+txn.MaxMessageSize); err != nil {
		return nil, err
	}

	claims, err := query(context.WithoutCancel(ctx))
	memory.Keep(BodyBytes(claims))

	return claims, err
}

// BodyBytes returns the total size of the claims' bodies.
func BodyBytes(claims []txn.Claim) (size int) {
	for i := range claims {
		size += len(claims[i].Message.Body)
	}

	return size
}

// GatherPause returns how long a worker lets new messages gather after it has
// sent some. Each send costs a request to each queue, and the publisher two
// database transactions, however few messages it has. The pause fades away
// below 1,000 messages per second.
func GatherPause(messages int) time.Duration {
	return min(time.Duration(messages)*time.Millisecond, 20*time.Millisecond)
}
