package txn

import "context"

// Origin describes the kind of a transaction as it was configured when the row
// was written. The present configuration may differ in every way.
type Origin struct {
	Path        string // the kind's own path; empty: it had none
	PathUnknown bool   // the column path of the row is NULL
	WasPrepared bool   // the kind was external, and the transaction has been decided
}

// Origins reads origins. Only a repeated request whose kind has changed needs one.
type Origins interface {
	// Origin returns the origin of the row with the id. It is the zero value if
	// no request has written such a row.
	Origin(ctx context.Context, id string) (Origin, error)
}

// Caller is the sender of a request; access.Principal implements it.
type Caller interface {
	// MaySee reports whether the caller may see the transactions of a tenant,
	// kind and topic.
	MaySee(tenant, kind, topic string) bool
}

// MaySee reports whether the request's sender may see t and all its messages.
func (r *Request) MaySee(t *Transaction) bool { return r.MaySeeAs(t, t.Kind) }

// MaySeeAs is MaySee for a transaction whose kind now has the given name.
func (r *Request) MaySeeAs(t *Transaction, kind string) bool {
	if t.Tenant != r.Tenant {
		return false
	}
	if r.Caller == nil {
		return true
	}

	for i := range t.Further {
		if !r.Caller.MaySee(t.Tenant, kind, t.Further[i].Topic) {
			return false
		}
	}
	return r.Caller.MaySee(t.Tenant, kind, t.Topic)
}
