package proxy

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
)

// textNoOffsets is the answer to all questions about consumers behind a proxy.
const textNoOffsets = "a proxy does not show consumer groups or their offsets"

// Consumption returns no offsets, because a proxy does not show them.
func (*Client) Consumption(context.Context, string, txn.Queue, string) txn.Consumption {
	return txn.Consumption{Detail: textNoOffsets}
}

// Lags returns no lags, because a proxy does not show offsets.
func (*Client) Lags(context.Context, string, []txn.Queue) txn.Lags {
	return txn.Lags{Detail: textNoOffsets}
}
