package permit

import (
	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/txn"
)

// RestrictDeadLetters returns the filter for those dead letters whose transactions the
// principal may see. f names a transaction as the principal does.
func RestrictDeadLetters(f deadletters.Filter, p *access.Principal) deadletters.Filter {
	var visible txn.Filter
	Restrict(&visible, p)

	f.Tenant = visible.Tenant
	f.Kinds = visible.Kinds
	f.Topics = visible.Topics
	if f.Transaction != "" {
		f.Transaction = txn.FullID(p.OwnTenant(), f.Transaction)
	}

	return f
}
