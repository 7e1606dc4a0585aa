package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	keyExpiryInterval = 3 * time.Second // between two looks at the keys in memory
	keyExpiryReminder = 24 * time.Hour  // between two warnings about the same key
)

var descKeyExpiry = prometheus.NewDesc("txsvc_api_key_expiry_timestamp_seconds",
	"When the newest API key with this name expires, in Unix time. Absent if that key has no expiry.",
	[]string{"name"}, nil)

// keyExpiries reports the expiries of API keys, as a metric and in the log.
type keyExpiries struct {
	list func() []access.Expiry
	log  *slog.Logger
}

// Describe implements prometheus.Collector.
func (k keyExpiries) Describe(ch chan<- *prometheus.Desc) { ch <- descKeyExpiry }

// Collect implements prometheus.Collector.
func (k keyExpiries) Collect(ch chan<- prometheus.Metric) {
	for _, e := range k.list() {
		ch <- prometheus.MustNewConstMetric(descKeyExpiry, prometheus.GaugeValue, float64(e.At.Unix()), e.Name)
	}
}

// Run warns once a day about each key whose expiry is near, until ctx is done.
func (k keyExpiries) Run(ctx context.Context) {
	warnedAt := make(map[string]time.Time) // by name

	pause.Every(ctx, keyExpiryInterval, nil, func(ctx context.Context) {
		now := time.Now()
		for _, e := range k.list() {
			if !e.IsNear(now) || now.Sub(warnedAt[e.Name]) < keyExpiryReminder {
				continue
			}

			warnedAt[e.Name] = now
			k.log.WarnContext(ctx, "an API key expires soon, or has expired; replace it or revoke it",
				"name", e.Name, "expires_at", e.At.UTC().Format(time.RFC3339))
		}
	})
}
