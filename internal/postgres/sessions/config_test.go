package sessions_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// limits are the pool's values that a URL can set.
type limits struct {
	Conns                                              int32
	Connect, Idle, Lifetime, Jitter, HealthCheck, Ping time.Duration
}

func TestURLSetsThePool(t *testing.T) {
	t.Parallel()
	const s, m = time.Second, time.Minute

	for url, want := range map[string]limits{
		"postgres://db/shop": {
			Conns: 32, Connect: 3 * s, Idle: 5 * m, Lifetime: 60 * m, Jitter: 10 * m, HealthCheck: m, Ping: s,
		},
		"postgres://db/shop?pool_max_conns=3&connect_timeout=30&pool_max_conn_idle_time=1h&pool_max_conn_lifetime=2h" +
			"&pool_max_conn_lifetime_jitter=1s&pool_health_check_period=7s&pool_ping_timeout=9s": {
			Conns: 3, Connect: 30 * s, Idle: 60 * m, Lifetime: 120 * m, Jitter: s, HealthCheck: 7 * s, Ping: 9 * s,
		},
		"host=db password=pool_max_conns connect_timeout = 0 pool_max_conn_lifetime=6m": {
			Conns: 32, Connect: 0, Idle: 5 * m, Lifetime: 6 * m, Jitter: m, HealthCheck: m, Ping: s,
		},
	} {
		pool, err := sessions.NewPool(t.Context(), url, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		c := pool.Config()
		pool.Close()

		got := limits{
			Conns: c.MaxConns, Connect: c.ConnConfig.ConnectTimeout, Idle: c.MaxConnIdleTime, Lifetime: c.MaxConnLifetime,
			Jitter: c.MaxConnLifetimeJitter, HealthCheck: c.HealthCheckPeriod, Ping: c.PingTimeout,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", url, diff)
		}
	}
}

func TestURLTurnsJITOn(t *testing.T) {
	t.Parallel()
	database := stacktest.NewDatabase(t)

	for parameter, want := range map[string]string{"": "off", "&jit=on": "on", "&options=-c%20jit%3Don": "on"} {
		var got string
		if err := pgtest.NewPool(t, database+parameter).QueryRow(t.Context(), `SHOW jit`).Scan(&got); err != nil {
			t.Fatal(err)
		}
		if got != want {
			t.Errorf("%q: got jit %s, want %s", parameter, got, want)
		}
	}
}

func TestReplacedSettingsAreNamed(t *testing.T) {
	t.Parallel()

	for parameters, want := range map[string]string{
		"lock_timeout=1s application_name=txsvc":             "",
		"statement_timeout=30s":                              "setting=statement_timeout",
		"application_name=shop":                              "setting=application_name",
		"options='--idle-in-transaction-session-timeout=1h'": "setting=idle_in_transaction_session_timeout",
	} {
		var log strings.Builder
		pool, err := sessions.NewPool(t.Context(), "host=db "+parameters, txn.DefaultTiming(),
			slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		pool.Close()

		if got := log.String(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got the log %q, want %q", parameters, got, want)
		}
	}
}
