package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

// cellsFile has one cell per line.
const cellsFile = "cells.jsonl"

// cell is the record of one incident on one way. It holds only measurements, so
// that a report can judge old cells by today's limits.
type cell struct {
	Way         string    `json:"way"`
	Incident    string    `json:"incident"`
	Outage      float64   `json:"outage_s,omitempty"`
	Delay       float64   `json:"delay_ms,omitempty"`
	MustAccept  bool      `json:"must_accept"` // the limit on refusals applies
	IsSnapshot  bool      `json:"is_snapshot,omitempty"`
	AwaitsGroup bool      `json:"awaits_group,omitempty"` // a repair waits for the consumer group
	Capacity    float64   `json:"capacity"`
	Rate        float64   `json:"rate"`
	Started     time.Time `json:"started"`
	Began       float64   `json:"began_s"` // the incident, counted from Started
	Ended       float64   `json:"ended_s"` // the server is back
	Defects     defects   `json:"defects"`
	Repeats     int       `json:"repeats"` // that the consumer group got
	Log         string    `json:"log"`
	Machine     machine   `json:"machine"`
	Series      []second  `json:"series"`

	// These answers came after the last second.
	LastAccepted int      `json:"last_accepted"`
	LastRefused  refusals `json:"last_refused,omitempty"`
}

// phase places a second relative to the incident.
type phase string

const (
	phaseBefore phase = "before"
	phaseDuring phase = "during"
	phaseAfter  phase = "after"
)

// second has the answers that arrived in one second, and the state at its end.
type second struct {
	At           float64  `json:"at_s"`
	Phase        phase    `json:"phase"`
	Backlog      int      `json:"backlog"`                 // accepted requests minus visible messages
	BrokerSilent bool     `json:"broker_silent,omitempty"` // Backlog uses the broker's last answer
	Accepted     int      `json:"accepted"`
	Refused      refusals `json:"refused,omitempty"`
	P50          float64  `json:"p50_ms"` // of accepted requests
	P99          float64  `json:"p99_ms"`
	ServiceCPU   int64    `json:"service_cpu_ms"`
	PostgresCPU  int64    `json:"postgres_cpu_ms"`
	BrokerCPU    int64    `json:"broker_cpu_ms"`
	ClientsCPU   int64    `json:"clients_cpu_ms"`
	Buffers      int64    `json:"buffers,omitempty"` // that PostgreSQL has read; only in a snapshot's cell
	PeakMiB      int      `json:"peak_mib"`          // resident memory of the largest replica
}

// refusals counts requests that were not answered as committed, by their cause.
type refusals map[string]int

func (r *refusals) add(more refusals) {
	if *r == nil {
		*r = refusals{}
	}
	for cause, n := range more {
		(*r)[cause] += n
	}
}

func (r refusals) count() (sum int) {
	for _, n := range r {
		sum += n
	}
	return sum
}

func (r refusals) String() string {
	if len(r) == 0 {
		return "0"
	}

	var parts []string
	for _, cause := range slices.Sorted(maps.Keys(r)) {
		parts = append(parts, fmt.Sprintf("%d × %s", r[cause], cause))
	}
	return strings.Join(parts, ", ")
}

func appendCell(file string, c cell) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) //nolint:gosec // the user names the file
	if err != nil {
		return fmt.Errorf("saving a cell: %w", err)
	}
	return errors.Join(json.NewEncoder(f).Encode(c), f.Close())
}

func readCells(file string) ([]cell, error) {
	text, err := os.ReadFile(file) //nolint:gosec // the user names the file
	if err != nil {
		return nil, fmt.Errorf("reading cells: %w", err)
	}

	var cells []cell
	for line := range strings.Lines(string(text)) {
		var c cell
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, len(cells)+1, err)
		}
		cells = append(cells, c)
	}
	return cells, nil
}
