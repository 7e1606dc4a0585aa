// Command viaproducer stores a note for each HTTP request, and sends its message
// with package producer. The benchmark builds this file in the modules of other
// commits too, so it may import only packages that those commits have.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/producer"
)

// request has the fields that the service takes. Its kind is the name of the topic.
type request struct {
	Kind       string            `json:"kind"`
	ShardKey   string            `json:"shard_key"`
	Payload    json.RawMessage   `json:"payload"`
	Properties map[string]string `json:"properties"`
}

func main() { log.Fatal(run(context.Background())) }

func run(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	p, err := producer.New(producer.Config{
		NameServers: []string{os.Getenv("NAMESERVER")},
		Group:       os.Getenv("GROUP"),
		Listener:    notes{pool},
	})
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /v1/transactions", func(w http.ResponseWriter, r *http.Request) {
		if err := send(p, r); err != nil {
			log.Print(err) //nolint:gosec // only the benchmark sends requests
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusCreated)
	})

	server := &http.Server{Addr: os.Getenv("LISTEN"), Handler: mux, ReadHeaderTimeout: time.Minute}
	return server.ListenAndServe()
}

func send(p *producer.Producer, r *http.Request) error {
	var note request
	if err := json.NewDecoder(r.Body).Decode(&note); err != nil {
		return err
	}

	m := &producer.Message{Topic: note.Kind, Body: note.Payload, Properties: note.Properties}
	result, err := p.SendInTransaction(r.Context(), m, producer.Hash(), note.ShardKey, nil)
	if err == nil && result.State != producer.Commit {
		return fmt.Errorf("the local transaction has ended with %v", result.State)
	}

	return err
}

// notes is a listener that stores each note under the id of its message.
type notes struct{ pool *pgxpool.Pool }

func (n notes) ExecuteLocalTransaction(ctx context.Context, m *producer.Message, _ any) producer.State {
	const insert = `INSERT INTO bench.incident_notes (id, shard_key, n) VALUES ($1, $2, ($3::jsonb->>'n')::int)`
	if _, err := n.pool.Exec(ctx, insert, m.ID, m.ShardKey, string(m.Body)); err != nil {
		return producer.Unknown
	}

	return producer.Commit
}

func (n notes) CheckLocalTransaction(ctx context.Context, m *producer.Message) producer.State {
	if err := n.pool.QueryRow(ctx, `SELECT FROM bench.incident_notes WHERE id = $1`, m.ID).Scan(); err != nil {
		return producer.Unknown
	}

	return producer.Commit
}
