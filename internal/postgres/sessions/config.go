package sessions

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// defaultMaxConns is the pool's size if the URL does not set pool_max_conns.
const defaultMaxConns = 32

// applyDefaults sets the parameters that the URL leaves out.
func applyDefaults(config *pgxpool.Config, url string, timing txn.Timing) {
	lacks := func(key string) bool { return !pgurl.Sets(url, key) }

	if lacks("pool_max_conns") {
		config.MaxConns = defaultMaxConns
	}
	if lacks("pool_max_conn_idle_time") {
		config.MaxConnIdleTime = maxConnIdle
	}
	if lacks("pool_max_conn_lifetime") {
		config.MaxConnLifetime = maxConnLife
	}
	if lacks("pool_max_conn_lifetime_jitter") {
		config.MaxConnLifetimeJitter = config.MaxConnLifetime / connLifePerJitter
	}
	if lacks("pool_ping_timeout") {
		config.PingTimeout = timing.PingTimeout
	}

	// PGCONNECT_TIMEOUT and a service file can set the timeout too.
	if lacks("connect_timeout") && config.ConnConfig.ConnectTimeout == 0 {
		config.ConnConfig.ConnectTimeout = timing.ConnectTimeout
	}

	// Compiling a statement takes 100 ms or more, and the service's statements
	// run for a fraction of that.
	if !setsForSession(config.ConnConfig, "jit") {
		config.ConnConfig.RuntimeParams["jit"] = "off"
	}
}

// applyOwnSettings sets the settings on which the service relies, and warns of those
// that the URL has too.
func applyOwnSettings(ctx context.Context, config *pgx.ConnConfig, timing txn.Timing, log *slog.Logger) {
	own := map[string]string{
		"application_name":                    "txsvc",
		"statement_timeout":                   fmt.Sprintf("%dms", timing.StatementTimeout.Milliseconds()),
		"idle_in_transaction_session_timeout": fmt.Sprintf("%dms", timing.IdleInTransaction.Milliseconds()),
	}

	for _, name := range slices.Sorted(maps.Keys(own)) {
		if setsForSession(config, name) && config.RuntimeParams[name] != own[name] {
			log.WarnContext(ctx, "a setting in the database's URL has no effect, because txsvc needs its own value",
				"setting", name, "txsvc_uses", own[name])
		}
		config.RuntimeParams[name] = own[name]
	}
}

// optionPattern finds the settings in the parameter options, as in "-c jit=on".
var optionPattern = regexp.MustCompile(`(?:^|\s)(?:-c\s*|--)([\w.-]+)=`)

// setsForSession reports whether the URL sets a setting, by its name or in options.
func setsForSession(config *pgx.ConnConfig, name string) bool {
	for _, option := range optionPattern.FindAllStringSubmatch(config.RuntimeParams["options"], -1) {
		if strings.EqualFold(strings.ReplaceAll(option[1], "-", "_"), name) {
			return true
		}
	}

	return config.RuntimeParams[name] != ""
}
