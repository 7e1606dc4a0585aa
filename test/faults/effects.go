package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// The suite applies each group's deliveries to a table, through the shipped
// inbox. The table is on the database server that the faults break.

const (
	effectsDatabase = "consumers"
	applyInterval   = time.Second

	// A crash or a failover can undo effects. The position goes back with them,
	// so the suite applies those deliveries again.
	effectsTables = `
		CREATE TABLE effects (consumer_group text, n bigint, topic text, queue text, id text, origin text);
		CREATE TABLE positions (consumer_group text PRIMARY KEY, applied bigint NOT NULL);`

	applyDeliveries = `WITH moved AS (
			INSERT INTO positions VALUES (@group, @applied::bigint + cardinality(@ids::text[]))
			ON CONFLICT (consumer_group) DO UPDATE SET applied = excluded.applied)
		INSERT INTO effects
		SELECT @group, @applied + n, topic, queue, id, origin
		FROM unnest(@topics::text[], @queues::text[], @ids::text[], @message_ids::text[], @origins::text[])
			WITH ORDINALITY AS d (topic, queue, id, message_id, origin, n)
		WHERE txsvc_inbox.first_time(@group, topic, message_id)`
)

// prepareEffects creates the consumers' database.
func (w *world) prepareEffects(ctx context.Context) error {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/txsvc/txsvc").Output()
	if err != nil {
		return fmt.Errorf("finding the module: %w", err)
	}
	inbox, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(root)), "clients", "inbox", "inbox.sql"))
	if err != nil {
		return err
	}

	if _, err := w.db.Exec(ctx, "CREATE DATABASE "+effectsDatabase); err != nil {
		return err
	}

	// Faults pick their victims among the sessions that wait for a standby.
	url := strings.Replace(w.writableURL, "/txsvc?", "/"+effectsDatabase+"?", 1) + "&synchronous_commit=local"
	w.effectsDB, err = w.openPool(ctx, url, string(inbox)+effectsTables)
	return err
}

// startApplying applies new deliveries until stop is called.
func (w *world) startApplying(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var applier sync.WaitGroup
	applier.Go(func() {
		for pause.For(ctx, applyInterval) {
			for _, name := range w.consumerGroups {
				_, _ = w.apply(ctx, name) // faults cause errors, and the next pass tries again
			}
		}
	})

	return func() {
		cancel()
		applier.Wait()
	}
}

// apply applies the group's new deliveries, and returns the number of all that
// are applied.
func (w *world) apply(ctx context.Context, group string) (applied int, err error) {
	err = w.effectsDB.QueryRow(ctx, `SELECT applied FROM positions WHERE consumer_group = $1`, group).Scan(&applied)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return 0, err
	}

	var topics, queues, ids, messageIDs, origins []string
	for _, m := range w.consumers.MessagesFrom(group, applied) {
		topics = append(topics, m.Topic)
		queues = append(queues, m.Queue)
		ids = append(ids, m.ID)
		messageIDs = append(messageIDs, m.MessageID)
		origins = append(origins, m.Origin)
	}
	if len(ids) == 0 {
		return applied, nil
	}

	_, err = w.effectsDB.Exec(ctx, applyDeliveries, pgx.NamedArgs{
		"group":       group,
		"applied":     applied,
		"topics":      topics,
		"queues":      queues,
		"ids":         ids,
		"message_ids": messageIDs,
		"origins":     origins,
	})
	return applied + len(ids), err
}

// readEffects applies the rest of the group's deliveries. It returns all of
// them, and those that had an effect, each in their order.
func (w *world) readEffects(ctx context.Context, group string) (deliveries, effects []consumers.Message, err error) {
	var applied int
	err = retry(ctx, settleTimeout, func() (err error) { // the pool may have sessions that a fault has ended
		applied, err = w.apply(ctx, group)
		return err
	})
	if err != nil {
		return nil, nil, err
	}

	// CollectRows also returns the error of Query.
	rows, _ := w.effectsDB.Query(ctx,
		`SELECT topic, queue, id, origin FROM effects WHERE consumer_group = $1 ORDER BY n`, group)
	effects, err = pgx.CollectRows(rows, pgx.RowToStructByNameLax[consumers.Message])

	return w.consumers.Messages(group)[:applied], effects, err
}
