package published

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// maxExtrasSize bounds the columns of a message besides its body, in bytes of
// text. So one message always fits into a batch. txsvc.publish allows far less,
// but a database may have rows from before its limits.
const maxExtrasSize = txn.PublishedBytes - txn.MaxMessageSize

// reasonTooLarge is the reason of a message that is parked because of maxExtrasSize.
const reasonTooLarge = "its selector_arg, or another value besides the body, is too large to be read"

// unmeasured is the size of a message until measureLargeArgs has measured it.
const unmeasured = -1

// setSize stores the size of a message, or refuses the message if it is too large.
func (f *front) setSize(i, size, bodySize int) {
	if size-bodySize > maxExtrasSize {
		f.refuse(i)
		return
	}
	f.sizes[i] = size
}

// refuse marks a message whose content is never read.
func (f *front) refuse(i int) {
	f.messages[i].Refused = reasonTooLarge
	f.sizes[i] = 0
}

// measureLargeArgs finds the sizes that selectFront has left out, because the
// messages have a large selector_arg. Most batches have no such message.
func measureLargeArgs(ctx context.Context, conn sessions.Conn, fronts []*front, maxArgSize int) error {
	batch := &pgx.Batch{}
	for _, f := range fronts {
		var seqs []int64
		for i, size := range f.sizes {
			if size == unmeasured {
				seqs = append(seqs, f.messages[i].Seq)
			}
		}

		if len(seqs) > 0 {
			batch.Queue(selectSizes, stmt.Args{"topic": f.topic, "seqs": seqs, "max_arg_size": maxArgSize}).
				Query(f.scanSizes)
		}
	}

	if batch.Len() == 0 {
		return nil
	}
	return conn.SendBatch(ctx, batch).Close()
}

// scanSizes reads the rows of selectSizes.
func (f *front) scanSizes(found pgx.Rows) error {
	var seq int64
	var size pgtype.Int8
	var bodySize int
	_, err := pgx.ForEachRow(found, []any{&seq, &size, &bodySize}, func() error {
		if i := f.indexOf(seq); size.Valid {
			f.setSize(i, int(size.Int64), bodySize)
		} else {
			f.refuse(i)
		}
		return nil
	})
	return err
}

// indexOf returns the index of the message with the sequence number. The front must
// have it.
func (f *front) indexOf(seq int64) int {
	i, _ := slices.BinarySearchFunc(f.messages, seq, func(p txn.Publication, seq int64) int {
		return cmp.Compare(p.Seq, seq)
	})
	return i
}

// cut keeps the first messages that fit into the given bytes. The only topic of
// a batch keeps its first message in any case. A message that is still unmeasured
// has left the table meanwhile, so the front ends there too.
func (f *front) trim(bytes int, alone bool) {
	for i, size := range f.sizes {
		fits := f.bytes+size <= bytes || i == 0 && alone
		if size == unmeasured || !fits {
			clear(f.messages[i:])
			f.messages = f.messages[:i]
			f.more = true
			break
		}
		f.bytes += size
	}

	f.sizes = nil
}
