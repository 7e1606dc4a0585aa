package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/txsvc/txsvc/internal/tools/verify"
)

// contender is one of the programs that the benchmark compares. It changes the
// database for each HTTP request, and may also send a message.
type contender struct {
	name, description string
	path              string // of its endpoint
	fields            func(b []byte, n, keys int) []byte
	keys              int    // number of shard keys
	table             string // has the business changes; its column id has the id of the transaction
	tables            string // SQL that creates more tables
	topic             string // of its messages; empty: it sends none
	kind              string // the txsvc kind that it uses; empty: the contender is not txsvc
	ordered           bool
	withoutID         bool   // txsvc makes the ids
	apiKey            string // set when a process of txsvc starts

	build func(ctx context.Context) error // prepares what this contender needs in addition to the service; nil: nothing
	// start returns the command that serves requests at an address.
	start   func(address string) (command, error)
	isJVM   bool
	running *process // serves its latest turn; see bench.attach

	answered int // answers 2xx in all turns; the same number of messages has to become visible
	turns    []turn
	delayed  []turn           // measurements with one connection, across the delayed network
	against  []turn           // measurements of the build that -against names, or without the standby
	found    *verify.Findings // nil: it was not checked
}

// command is a program with its arguments and environment.
type command struct {
	args, env []string
}

const defaultKeys = 10_000

// contenders returns all contenders, in the order of tables and charts.
func (b *bench) contenders() []*contender {
	handler := func(name string) func(string) (command, error) {
		return func(address string) (command, error) {
			return command{
				args: []string{b.handler, name},
				env:  []string{"LISTEN=" + address, "TXSVC_DATABASE_URL=" + b.databaseURL},
			}, nil
		}
	}

	note := func(name, path, description string) *contender {
		return &contender{
			name:        name,
			description: description,
			path:        path,
			fields:      appendNote,
			keys:        defaultKeys,
			table:       "bench." + name + "_notes",
			topic:       "bench-" + name,
			kind:        "note." + name,
			start:       b.service("native"),
		}
	}

	plain := note("plain", "/v1/notes", "handler without messages: net/http, encoding/json, two inserts pipelined")
	plain.topic = ""
	plain.kind = ""
	plain.start = handler("plain")

	strict := &contender{
		name:        "strict",
		description: "handler without messages that decodes an order strictly, and inserts it with its items",
		path:        "/v1/orders",
		fields:      appendOrder,
		keys:        defaultKeys,
		table:       "bench_strict.orders",
		start:       handler("strict"),
	}

	sql := note("sql", "/v1/notes", "txsvc: one SQL statement with returning, half message")
	noID := note("noid", "/v1/noid", "txsvc: as sql, but the client sends no ids")
	noID.withoutID = true

	goKind := &contender{
		name:        "go",
		description: "txsvc: the README's /v1/orders, whose handler in Go inserts an order with its items",
		path:        "/v1/orders",
		fields:      appendOrder,
		keys:        defaultKeys,
		table:       "public.orders",
		topic:       "bench-go",
		kind:        "order.create",
		start:       b.service("native"),
	}

	ordered := note("ordered", "/v1/ordered", "txsvc: as sql, ordered, over 5,000 shard keys")
	ordered.keys = 5000
	ordered.ordered = true

	outbox := note("outbox", "/v1/outbox", "txsvc: as sql, without a half message: sent after the commit")
	library := note("library", "/v1/library", "txsvc: as sql, half messages through rocketmq-client-go")
	library.start = b.service("library")

	batch := note("batch", "/v1/batch", "txsvc: as sql, with batch: true")
	outbatch := note("outbatch", "/v1/outbatch", "txsvc: as outbox, with batch: true")
	batch.start = b.batching
	outbatch.start = b.batching

	return []*contender{
		plain, strict, sql, noID, batch, goKind, ordered, outbox, outbatch, library,
		b.javaProducer("java", "two inserts and a commit"),
		b.javaProducer("tuned", "both inserts in one autocommitted statement"),
		b.riverInsert(),
	}
}

// service returns a function that starts the service with this transport for
// half messages.
func (b *bench) service(transport string) func(address string) (command, error) {
	return func(address string) (command, error) {
		return command{args: []string{b.txsvc, "serve"}, env: []string{
			"TXSVC_LISTEN=" + address,
			"TXSVC_DATABASE_URL=" + b.databaseURL,
			"TXSVC_NAMESERVERS=" + b.nameserver,
			"TXSVC_ROCKETMQ_TRANSPORT=" + transport,
			"TXSVC_CONFIG=" + b.kinds,
			"TXSVC_LOG_LEVEL=" + logLevel,
			"TXSVC_DRAIN_DELAY=0s",
			"TXSVC_API_KEYS_FILE=" + b.keysFile(),
		}}, nil
	}
}

//go:embed batch.yaml
var batchKinds []byte

// batching returns the command of a service whose kinds have the option batch.
func (b *bench) batching(address string) (command, error) {
	file := filepath.Join(b.dir, "batch.yaml")
	c, err := b.service("native")(address)
	c.env = append(c.env, "TXSVC_CONFIG="+file)
	return c, errors.Join(err, os.WriteFile(file, batchKinds, 0o600))
}

// logLevel turns off the log of single requests, so that no contender spends
// time on it.
const logLevel = "error"

// choose returns the contenders with these names, or all if there are no names.
func choose(all []*contender, names []string) ([]*contender, error) {
	if len(names) == 0 {
		return all, nil
	}

	var chosen []*contender
	for _, name := range names {
		found := false
		for _, c := range all {
			if c.name == name {
				chosen = append(chosen, c)
				found = true
			}
		}
		if !found {
			return nil, fmt.Errorf("there is no contender %q", name)
		}
	}

	return chosen, nil
}
