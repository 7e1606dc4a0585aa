package servicetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/verify"
	"github.com/txsvc/txsvc/test/harness/await"
)

// CreateNumbers creates the table that records each published message's
// sequence number, for CheckInOrder.
const CreateNumbers = `CREATE TABLE IF NOT EXISTS numbers (id text COLLATE "C" PRIMARY KEY, n int NOT NULL)`

// Scope says what [Env.Check] compares. Its texts are SQL about txsvc.current.
type Scope struct {
	Rows    string           // the condition for the rows to compare; messages of other rows are ghosts
	open    string           // the condition for those of them to wait for; empty: the pending ones
	Line    string           // the place among the commits of its key; empty: the order is not compared
	Topics  []string         // nil: the environment's topic
	Removed map[string]Queue // by id: where the test saw messages whose queues it may have removed since
}

// CheckOrders is [Env.Check] for orders. It also checks that each committed row has
// its order, and each order its row.
func (e *Env) CheckOrders(limit time.Duration) int {
	e.T.Helper()
	defer e.Committed()
	return e.Check(limit, Scope{Rows: `kind = 'order.create'`})
}

// CheckInOrder is [Env.Check] for kinds that return their number as n, and
// published messages, with the order of each key. It ignores parked messages.
func (e *Env) CheckInOrder(limit time.Duration) int {
	e.T.Helper()
	e.Exec(CreateNumbers) // the line needs the table even if nothing was published
	return e.Check(limit, Scope{
		Rows: `lease_until IS DISTINCT FROM 'infinity'`,
		Line: `coalesce((result->>'n')::int, (SELECT n FROM numbers WHERE numbers.id = current.id))`,
	})
}

// CheckExternal is [Env.Check] for all rows. It also waits until no
// transaction is prepared.
func (e *Env) CheckExternal(limit time.Duration) int {
	e.T.Helper()
	return e.Check(limit, Scope{Rows: `true`, open: `delivery = 'pending' OR state = 'prepared'`})
}

// Check waits until no row is pending and the brokers show all that they have
// stored. Then it checks that consumers see each committed transaction once, in
// the queue that its row names, and no other message. It returns the number of
// committed transactions.
//
// Brokers send check-backs only after seconds, so a test that leaves half
// messages open has to wait for these first.
func (e *Env) Check(limit time.Duration, s Scope) (committed int) {
	e.T.Helper()

	e.awaitNoneOpen(limit, s)
	if s.Topics == nil {
		s.Topics = []string{e.Topic}
	}

	var wrong []string
	// One round is usual. A broker may have just restarted, and a proxy
	// confirms a commit before its broker has it.
	err := await.Poll(ReadyTimeout, func() (err error) {
		wrong = nil
		entries, err := e.committedRows(s)
		committed = len(entries)
		for _, topic := range s.Topics {
			err = cmp.Or(err, e.addVisible(topic, entries))
		}
		if err != nil {
			return err
		}

		for id, q := range s.Removed {
			if m := entries[id]; m != nil {
				m.Queue = fmt.Sprint(q.Broker, ":", q.ID)
			}
		}

		report := func(class string, m *verify.Entry, next *verify.Entry) {
			_, removed := s.Removed[m.ID]
			switch {
			case class == verify.Doubled && e.AllowCopies, class == verify.Lost && removed:
			case class == verify.Lost:
				err = fmt.Errorf("lost: %s", m)
			case next != nil:
				wrong = append(wrong, fmt.Sprintf("%s: %s was committed before %s\n%s\n%s",
					class, m, next, e.describeRow(m.ID), e.describeRow(next.ID)))
			default:
				wrong = append(wrong, fmt.Sprintf("%s: %s", class, m))
			}
		}
		verify.Compare(slices.Collect(maps.Values(entries)), false, report)

		return err
	})

	for _, text := range wrong {
		e.T.Error(text)
	}
	if err != nil {
		e.T.Fatal(err)
	}

	return committed
}

// awaitNoneOpen waits until no row is open, and no published message waits for
// its row. Only pending rows have leases, so no process can begin a delivery
// afterwards. The test fails if the number of these messages has not fallen for
// the limit.
func (e *Env) awaitNoneOpen(limit time.Duration, s Scope) {
	e.T.Helper()

	query := fmt.Sprintf(`SELECT count(*) + (SELECT count(*) FROM txsvc.published),
			coalesce(min(id || ': ' || coalesce(last_error, state)), '')
		FROM txsvc.current WHERE (%s) AND (%s)`, s.Rows, cmp.Or(s.open, `delivery = 'pending'`))

	for fewest := math.MaxInt; fewest > 0; {
		await.Success(e.T, limit, func() error {
			var open int
			var example string
			if err := e.DB.QueryRow(context.Background(), query).Scan(&open, &example); err != nil {
				return err
			}

			if open >= fewest {
				return fmt.Errorf("%d messages are not delivered, for example %s", open, example)
			}

			fewest = open
			return nil
		})

		// Leaves the CPU to the deliveries.
		time.Sleep(min(time.Duration(fewest)*time.Millisecond, 100*time.Millisecond))
	}
}

// committedRows returns the committed rows by id.
func (e *Env) committedRows(s Scope) (map[string]*verify.Entry, error) {
	query := fmt.Sprintf(`SELECT id, topic, shard_key, broker || ':' || queue_id, ordered AND %t, %s
		FROM txsvc.current WHERE state = 'committed' AND (%s)`, s.Line != "", cmp.Or(s.Line, "0"), s.Rows)
	rows, _ := e.DB.Query(context.Background(), query) // ForEachRow returns the error

	entries := make(map[string]*verify.Entry)
	m := verify.Entry{Committed: true}
	_, err := pgx.ForEachRow(rows, []any{&m.ID, &m.Topic, &m.Key, &m.Queue, &m.Ordered, &m.Line}, func() error {
		row := m
		entries[m.ID] = &row
		return nil
	})

	return entries, err
}

// addVisible adds all messages that the brokers have stored in the topic to the
// entries.
func (e *Env) addVisible(topic string, entries map[string]*verify.Entry) error {
	ctx, cancel := context.WithTimeout(context.Background(), ReadyTimeout)
	defer cancel()

	route, err := e.MQ.RefreshRoute(ctx, topic)
	if remoting.IsCode(err, remoting.CodeTopicNotExist) && topic != e.Topic { // the test has deleted it
		return nil
	}
	if err != nil {
		return err
	}

	reader := *e
	reader.Topic = topic
	for _, q := range route.Queues {
		if err := e.AwaitDispatch(ctx, q.Broker); err != nil {
			return fmt.Errorf("the marker at %s: %w", q.Broker, err)
		}
		for queueID := range q.Read {
			found := make(map[string][]remoting.Message)
			if err := reader.readQueue(ctx, q.Broker, queueID, found); err != nil {
				return err
			}

			for id, copies := range found {
				if entries[id] == nil {
					entries[id] = &verify.Entry{ID: id}
				}
				for _, m := range copies {
					entries[id].See(&verify.Message{Queue: fmt.Sprint(q.Broker, ":", queueID), Offset: m.QueueOffset})
				}
			}
		}
	}

	return nil
}

// AwaitDispatch waits until the broker's queues show all messages that are in
// its commit log now. One thread fills the queues in the order of the log, so
// it sends a marker and waits until that is visible. Each broker has a topic of
// its own name.
func (e *Env) AwaitDispatch(ctx context.Context, broker string) error {
	marker, err := e.MQ.Sender().Send(ctx, broker, &remoting.SendRequest{Topic: broker, Body: []byte("marker")})
	if err != nil {
		return err
	}

	return await.Poll(ReadyTimeout, func() error {
		end, err := e.MQ.Reader().MaxOffset(ctx, broker, broker, 0)
		if err == nil && end <= marker.QueueOffset {
			err = errors.New("it is not visible")
		}
		return err
	})
}

// describeRow returns everything that the database knows about the delivery of a
// transaction.
func (e *Env) describeRow(id string) (text string) {
	const query = `SELECT jsonb_pretty(to_jsonb(t) - '{body,payload,result,fingerprint}'::text[]) || (
			SELECT coalesce(string_agg(to_jsonb(h)::text, E'\n' ORDER BY n), '')
			FROM txsvc.history h WHERE h.transaction_id = t.id)
		FROM txsvc.transactions t WHERE id = $1`

	if err := e.DB.QueryRow(context.Background(), query, id).Scan(&text); err != nil {
		return err.Error()
	}
	return text
}
