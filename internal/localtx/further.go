package localtx

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// A local transaction can publish further messages: those of its kind's rules
// (messages), those that a handler adds, and those that its own SQL publishes
// with txsvc.publish. All of them name the transaction as their parent, and are
// published after the row is written.

// callsPublish recognizes a statement that publishes messages itself. It decides
// only whether messages get a parent; see needsContext for their rights.
func callsPublish(s task.Statement) bool {
	return strings.Contains(s.SQL, "txsvc.publish") || strings.Contains(s.SQL, "txsvc.schedule")
}

const (
	// setParentSQL sets the parent for txsvc.publish. It takes the id, the tenant,
	// the trace context, and the result of keyTopics.
	setParentSQL = `SELECT set_config('txsvc.parent', $1, true), set_config('txsvc.tenant', $2, true),
		set_config('txsvc.traceparent', $3, true), set_config('txsvc.key_topics', $4, true)`

	// publishSQL calls txsvc.publish or txsvc.schedule for several messages. Each
	// parameter is an array with one element per message, except $8, which has
	// the different bodies. $3 points into it, because one text may go to a
	// thousand recipients.
	publishSQL = `SELECT CASE WHEN m.at IS NULL AND m.delay IS NULL
			THEN txsvc.publish(m.topic, m.shard_key, ($8::bytea[])[m.body],
				m.tag, string_to_array(m.keys, ' '), m.properties::jsonb, m.selector_arg::jsonb, m.id)
		ELSE txsvc.schedule(m.topic, m.shard_key, ($8::bytea[])[m.body],
			coalesce(m.at, pg_catalog.clock_timestamp() + m.delay),
				m.tag, string_to_array(m.keys, ' '), m.properties::jsonb, m.selector_arg::jsonb, m.id) END
		FROM unnest($1::text[], $2::text[], $3::int[], $4::text[], $5::text[], $6::text[], $7::text[],
			$9::text[], $10::timestamptz[], $11::interval[])
			AS m (topic, shard_key, body, tag, keys, properties, selector_arg, id, at, delay)`
)

// furtherOf returns the further messages that are known before the local
// transaction runs.
func furtherOf(a *txn.Attempt, w task.Task) []txn.FurtherMessage {
	return slices.Concat(a.Request.Further, w.Further)
}

// publishes reports whether the local transaction may publish messages.
func (r *run) publishes() bool {
	return len(r.further) > 0 || r.attempt.Kind.Further != nil || r.task.Handle != nil ||
		slices.ContainsFunc(r.task.Statements, callsPublish)
}

// needsContext reports whether the transaction begins with setParentSQL. Any trigger
// or function may publish, so the limits of the request's key always apply.
func (r *run) needsContext() bool {
	request := &r.attempt.Request
	return r.publishing || request.Tenant != "" || len(request.KeyTopics) > 0
}

// parent returns the parent of the messages that the transaction publishes, or "".
func (r *run) parent() string {
	if !r.publishing {
		return ""
	}
	return r.attempt.Request.ID
}

// knownKeys returns the ordered keys of messages that are made only after the
// local transaction, as far as the request shows them.
func knownKeys(a *txn.Attempt) []txn.FurtherMessage {
	if !a.Kind.NeedsResult() {
		return nil
	}
	return a.Kind.Further.OrderedKeys(&a.Request)
}

// listsAfterCommit reports whether the further messages are read after COMMIT. Within
// serializable transactions, that read would make all publishers conflict.
func (r *run) listsAfterCommit() bool { return r.publishing && r.level() == pgx.Serializable }

// keyLocksOf returns all ordered keys for which the transaction takes
// sequence numbers, sorted.
func keyLocksOf(a *txn.Attempt, further []txn.FurtherMessage) []rows.OrderedKey {
	var keys []rows.OrderedKey
	if a.Kind.Ordered {
		keys = append(keys, rows.OrderedKey{Topic: a.Kind.Topic, ShardKey: a.Request.ShardKey})
	}

	for i := range further {
		if f := &further[i]; f.Ordered {
			keys = append(keys, rows.OrderedKey{Topic: f.Topic, ShardKey: f.ShardKey})
		}
	}

	return rows.SortedKeys(keys)
}

// setContext returns setParentSQL with its arguments.
func (r *run) setContext() task.Statement {
	q := &r.attempt.Request
	return task.Statement{SQL: setParentSQL, Args: []any{r.parent(), q.Tenant, q.Traceparent, keyTopics(q)}}
}

// parentText has the effect of setParentSQL without parameters. It takes no snapshot,
// so that a handler can lock a table first.
func (r *run) parentText() string {
	q := &r.attempt.Request

	return fmt.Sprintf(`SET LOCAL txsvc.parent = %s; SET LOCAL txsvc.tenant = %s;
		SET LOCAL txsvc.traceparent = %s; SET LOCAL txsvc.key_topics = %s`,
		rows.Literal(r.parent()), rows.Literal(q.Tenant), rows.Literal(q.Traceparent), rows.Literal(keyTopics(q)))
}

// keyTopics returns the topics to which txsvc.publish limits the transaction,
// each between commas, or "" if there is no limit. It leaves out names that no
// topic can have, because a token may contain any text.
func keyTopics(q *txn.Request) string {
	if len(q.KeyTopics) == 0 {
		return ""
	}

	valid := slices.DeleteFunc(slices.Clone(q.KeyTopics), func(name string) bool { return txn.CheckTopic(name) != "" })
	return "," + strings.Join(valid, ",") + ","
}

// makeFurther builds the further messages that depend on the result of the
// local transaction.
func (r *run) makeFurther(result json.RawMessage) error {
	if !r.attempt.Kind.NeedsResult() {
		return nil
	}

	made, wrong := r.attempt.Kind.Further.Make(&r.attempt.Request, result)
	if len(wrong) > 0 {
		message := fmt.Sprintf("%s %s", wrong[0].Pointer, wrong[0].Message)
		return txn.Refused(&txn.Rejection{Message: message}, errFurther)
	}

	r.further = slices.Concat(made, r.task.Further)
	return r.attempt.Request.ReserveFurther(made)
}

var errFurther = errors.New("the result lacks a value that the kind's messages need")

// queueFurther adds the statement that publishes the further messages, and a
// query for all messages that the transaction has published.
func (r *run) queueFurther(queries *pgx.Batch) error {
	if !r.publishing {
		return nil
	}

	if len(r.further) > 0 {
		args, err := publishArgs(&r.attempt.Request, r.further)
		if err != nil {
			return err
		}
		queries.Queue(publishSQL, args...)
	}

	if !r.listsAfterCommit() {
		queries.Queue(rows.Further, r.attempt.Request.ID)
	}

	return nil
}

// readFurther reads the replies to the statements of queueFurther.
func (r *run) readFurther(results pgx.BatchResults) error {
	if !r.publishing {
		return nil
	}

	r.at = phaseFurther
	if len(r.further) > 0 {
		if _, err := results.Exec(); err != nil {
			return err
		}
	}

	if r.listsAfterCommit() {
		return nil
	}

	var list []byte
	err := results.QueryRow().Scan(&list)
	if err == nil {
		r.row.Further, err = rows.ScanFurther(list)
	}

	return err
}

// publishArgs converts the messages into the array parameters of the statement
// publishSQL.
func publishArgs(request *txn.Request, all []txn.FurtherMessage) ([]any, error) {
	n := len(all)
	topics := make([]string, n)
	shardKeys := make([]string, n)
	tags := make([]*string, n)
	keys := make([]*string, n)
	properties := make([]*string, n)
	args := make([]*string, n)
	ids := make([]*string, n)
	times := make([]*time.Time, n)
	delays := make([]*time.Duration, n)

	for i := range all {
		m := &all[i]
		topics[i] = m.Topic
		shardKeys[i] = m.ShardKey
		if m.ID != "" {
			ids[i] = &m.ID
		}
		times[i], delays[i] = m.Schedule.Args()

		if m.Labels.Tag != "" {
			tags[i] = &m.Labels.Tag
		}
		if len(m.Labels.Keys) > 0 {
			keys[i] = new(strings.Join(m.Labels.Keys, " "))
		}
		if own := request.PropertiesOf(m); len(own) > 0 {
			encoded, err := json.Marshal(own)
			if err != nil {
				return nil, fmt.Errorf("encoding the properties of a further message: %w", err)
			}
			properties[i] = new(string(encoded))
		}
		if m.SelectorArg != nil {
			args[i] = new(string(m.SelectorArg))
		}
	}

	indexes, bodies := distinctBodies(all)
	return []any{topics, shardKeys, indexes, tags, keys, properties, args, bodies, ids, times, delays}, nil
}

// distinctBodies returns each body once, and for each message the index of its
// body, counted from 1. Bodies are the same if they are the same memory.
func distinctBodies(all []txn.FurtherMessage) (indexes []int32, bodies [][]byte) {
	type memory struct {
		first *byte
		size  int
	}

	known := make(map[memory]int32)
	for i := range all {
		body := all[i].Body
		at := memory{size: len(body)}
		if len(body) > 0 {
			at.first = &body[0]
		}

		if known[at] == 0 {
			bodies = append(bodies, body)
			known[at] = int32(len(bodies)) //nolint:gosec // a transaction has few further messages
		}
		indexes = append(indexes, known[at])
	}

	return indexes, bodies
}
