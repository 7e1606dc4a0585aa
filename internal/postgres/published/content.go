package published

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// readLarge adds the content that selectFront has left out.
func readLarge(ctx context.Context, conn sessions.Conn, fronts []*front) error {
	batch := &pgx.Batch{}
	for _, f := range fronts {
		var seqs []int64
		for i := range f.messages {
			if p := &f.messages[i]; lacksContent(p) {
				seqs = append(seqs, p.Seq)
			}
		}

		if len(seqs) > 0 {
			batch.Queue(selectContent, stmt.Args{"topic": f.topic, "seqs": seqs}).Query(f.scanContent)
		}
	}

	if batch.Len() == 0 {
		return nil
	}
	return conn.SendBatch(ctx, batch).Close()
}

// scanContent reads the rows of selectContent. It drops the messages that have
// left the table meanwhile.
func (f *front) scanContent(found pgx.Rows) error {
	var seq int64
	var c content
	_, err := pgx.ForEachRow(found, append([]any{&seq}, c.columns()...), func() error {
		return c.moveTo(&f.messages[f.indexOf(seq)])
	})

	f.messages = slices.DeleteFunc(f.messages, func(p txn.Publication) bool { return lacksContent(&p) })
	return err
}

func lacksContent(p *txn.Publication) bool { return p.Message.Body == nil }

// indexOf returns the index of the message with the sequence number. The front must
// have it.
func (f *front) indexOf(seq int64) int {
	i, _ := slices.BinarySearchFunc(f.messages, seq, func(p txn.Publication, seq int64) int {
		return cmp.Compare(p.Seq, seq)
	})
	return i
}

// content has the columns of a message whose sizes vary much.
type content struct {
	parent, tag, properties, traceparent, selectorArg, body []byte
	keys                                                    []string
}

func (c *content) columns() []any {
	return []any{&c.parent, &c.tag, &c.keys, &c.properties, &c.traceparent, &c.selectorArg, &c.body}
}

// moveTo gives the content to a message. The next row does not share its memory.
func (c *content) moveTo(p *txn.Publication) (err error) {
	m := &p.Message
	m.Parent = string(c.parent)
	m.Tag = string(c.tag)
	m.Traceparent = string(c.traceparent)
	m.Keys = c.keys
	m.Body = c.body
	p.SelectorArg = c.selectorArg
	if c.properties != nil {
		err = json.Unmarshal(c.properties, &m.Properties)
	}

	*c = content{}
	return err
}
