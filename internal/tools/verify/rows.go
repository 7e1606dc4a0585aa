package verify

import (
	"context"
	"strconv"
	"time"
)

// Row is the final row of a transaction, read from the database or, if there is
// none, with GET.
type Row struct {
	ID         string
	Kind       string
	State      string
	Delivery   string
	Abandoned  bool
	ShardKey   string
	Topic      string
	Tag        string
	Keys       []string
	Properties map[string]string
	Broker     string
	QueueID    int
	Selector   string
	Lane       string
	Reason     string
	MessageID  string
	Result     []byte // JSON, or nil
	RejectHash uint64
	Rejection  *content // the texts that RejectHash is the hash of
	CreatedAt  time.Time
	DecidedAt  *time.Time
	Line       *int64
	Moved      string // why the message was sent to another broker; empty: it was not
	Partial    bool   // keys and properties are unknown, because GET does not return them
}

// rowSource reads rows.
type rowSource interface {
	// scan calls handle for each row of the run, in any order.
	scan(ctx context.Context, handle func(*Row)) error
	// find calls handle for the rows with these ids.
	find(ctx context.Context, ids []string, handle func(*Row)) error
	// pending returns the number of the run's rows that still have to be
	// delivered or decided.
	pending(ctx context.Context) (int, error)
}

func (r *Row) queue() string { return queueName(r.Broker, r.QueueID) }

func queueName(broker string, id int) string { return broker + ":" + strconv.Itoa(id) }

// content returns the fields of the row that answers must agree with.
func (r *Row) content() *content {
	s := &content{created: r.CreatedAt.UnixMicro(), texts: [numTextFields]string{
		fieldKind:     r.Kind,
		fieldShardKey: r.ShardKey,
		fieldTopic:    r.Topic,
		fieldTag:      r.Tag,
		fieldSelector: r.Selector,
		fieldLane:     r.Lane,
		fieldReason:   r.Reason,
	}}

	s.setResult(r.Result)
	if r.DecidedAt != nil {
		s.decided = r.DecidedAt.UnixMicro()
	}

	return s
}
