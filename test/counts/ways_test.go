//go:build full || long

package counts

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/jackc/pgx/v5"
)

const (
	body = `{"n": 1, "items": [{"sku": "A1", "qty": 2}, {"sku": "B2", "qty": 1}], "note": "two of tea, ring twice"}`

	tables = `
		CREATE TABLE notes (id text PRIMARY KEY, shard_key text NOT NULL, n int NOT NULL);
		CREATE TABLE outbox (
			id bigserial PRIMARY KEY, topic text, shard_key text, body text, at timestamptz DEFAULT now())`

	// kinds has the name of a topic as its argument. A second topic is ordered.
	kinds = `
topics:
  %[1]s: {}
  %[1]s-ordered: {ordered: true}
kinds:
  half:
    topic: %[1]s
    local: &note
      sql: insert into notes values (@id, @shard_key, (@payload->>'n')::int) returning id, n
  ordered: {topic: %[1]s-ordered, ordered: true, local: *note}
  outbox: {topic: %[1]s, delivery: outbox, local: *note}
  batch: {topic: %[1]s, delivery: outbox, batch: true, local: *note}
  further: {topic: %[1]s, delivery: outbox, local: *note, messages: [{topic: %[1]s}]}
  external: {topic: %[1]s, local: {external: {}}}
`

	// reference is the way without txsvc by which the instructions of other
	// processors are scaled.
	reference = "SQL: hand-written outbox"
)

// way is one way of sending. It has either a kind or a statement.
type way struct {
	name string
	kind string
	// statement follows an insert into notes. Its $1 is the note's id, and its
	// $2 is the topic.
	statement string
}

var ways = []way{
	{name: reference, statement: `INSERT INTO outbox (shard_key, topic, body) VALUES ($1, $2, '` + body + `')`},
	{name: "SQL: publish", statement: `SELECT txsvc.publish($2, $1, '` + body + `'::text)`},
	{
		name: "SQL: publish with a tag, a key and a property",
		statement: `SELECT txsvc.publish($2, $1, '` + body + `'::text,
			tag => 'placed', keys => ARRAY[$1], properties => '{"contentType": "application/json"}')`,
	},
	{name: "SQL: publish in order", statement: `SELECT txsvc.publish($2 || '-ordered', $1, '` + body + `'::text)`},
	{name: "SQL: publish with an id", statement: `SELECT txsvc.publish($2, $1, '` + body + `'::text, id => $1)`},
	{
		name:      "SQL: schedule with an id",
		statement: `SELECT txsvc.schedule($2, $1, '` + body + `'::text, interval '0', id => $1)`,
	},
	{name: "HTTP: half message", kind: "half"},
	{name: "HTTP: ordered", kind: "ordered"},
	{name: "HTTP: outbox", kind: "outbox"},
	{name: "HTTP: outbox with batch", kind: "batch"},
	{name: "HTTP: outbox with a further message", kind: "further"},
	{name: "HTTP: external", kind: "external"},
}

// client sends messages in all ways.
type client struct {
	url, key, topic string
	http            *http.Client
	db              *pgx.Conn
}

// send sends one message with this id.
func (c *client) send(ctx context.Context, w way, id string) error {
	if w.kind == "" {
		return pgx.BeginFunc(ctx, c.db, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `INSERT INTO notes VALUES ($1, 'k1', 1)`, id); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, w.statement, id, c.topic)
			return err
		})
	}

	request := fmt.Sprintf(`{"kind": %q, "id": %[2]q, "shard_key": %[2]q, "payload": %s}`, w.kind, id, body)
	if err := c.post(ctx, "/v1/transactions", request); err != nil || w.kind != "external" {
		return err
	}

	return c.post(ctx, "/v1/transactions/"+id+"/commit", "")
}

// publishMany sends n messages of a way with a statement, in one transaction.
func (c *client) publishMany(ctx context.Context, w way, prefix string, n int) error {
	var batch pgx.Batch
	for i := range n {
		batch.Queue(w.statement, fmt.Sprint(prefix, i), c.topic)
	}

	return c.db.SendBatch(ctx, &batch).Close()
}

func (c *client) post(ctx context.Context, path, body string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+c.key)
	request.Header.Set("Content-Type", "application/json")

	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s: %s", path, response.Status, answer)
	}

	return err
}

// transactions returns the number of database transactions for which the sender
// of a message waits. Later ones belong to the background.
func (w way) transactions() int {
	if w.kind == "external" {
		return 3 // it is prepared, found, and decided
	}
	return 1
}
