package sessions

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// defaultMaxConns is the pool's size if the URL does not set pool_max_conns.
const defaultMaxConns = 32

// NewPool returns a pool for the URL, with the limits on which local
// transactions rely. It does not connect yet.
func NewPool(ctx context.Context, url string, timing txn.Timing, log *slog.Logger) (*Pool, error) {
	config, err := pgurl.Parse(url)
	if err != nil {
		return nil, err
	}

	if !strings.Contains(url, "pool_max_conns") {
		config.MaxConns = defaultMaxConns
	}
	if !strings.Contains(url, "pool_max_conn_idle_time") {
		config.MaxConnIdleTime = maxConnIdle
	}
	config.HealthCheckPeriod = maxConnIdle
	config.MaxConnLifetime = maxConnLife
	config.MaxConnLifetimeJitter = maxConnLifeJitter

	// Ping a connection before use if it has been idle for long, or if anything
	// has arrived on it. So the service notices that a server is gone before it
	// sends a statement, while it is still certain that nothing was changed.
	config.ShouldPing = func(_ context.Context, p pgxpool.ShouldPingParams) bool {
		return p.IdleDuration > timing.PingAfter || !Silent(p.Conn.PgConn().Conn())
	}
	config.PingTimeout = timing.PingTimeout
	config.AfterConnect = prepareSession
	config.ConnConfig.OnNotice = noticeHandler(log)
	config.ConnConfig.ConnectTimeout = timing.ConnectTimeout

	params := config.ConnConfig.RuntimeParams
	params["application_name"] = "txsvc"
	params["statement_timeout"] = fmt.Sprint(timing.StatementTimeout.Milliseconds())
	params["idle_in_transaction_session_timeout"] = fmt.Sprint(timing.IdleInTransaction.Milliseconds())
	// Compiling a statement takes 100 ms or more, and the service's statements
	// run for a fraction of that.
	if params["jit"] == "" {
		params["jit"] = "off"
	}

	guard := &guard{url: url, standing: standing{log: log}}
	guard.install(config)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	guard.watch(pool)

	return &Pool{
		Pool:        pool,
		size:        config.MaxConns,
		limit:       &guard.limit,
		standing:    &guard.standing,
		turn:        make(chan struct{}, 1),
		restingTurn: make(chan struct{}, 1),
	}, nil
}

// renewCredentials reads the password file and the certificates again. It keeps
// the first ones if it cannot, because a renewal may be replacing the files.
func renewCredentials(url string, config *pgx.ConnConfig) {
	renewed, err := pgurl.Parse(url)
	if err != nil {
		return
	}

	config.Password = renewed.ConnConfig.Password
	config.TLSConfig = renewed.ConnConfig.TLSConfig
	config.Fallbacks = renewed.ConnConfig.Fallbacks
}

// Dial opens a connection outside the pool, with the pool's settings.
func Dial(ctx context.Context, pool *Pool) (*pgx.Conn, error) {
	config := pool.Config()
	if err := config.BeforeConnect(ctx, config.ConnConfig); err != nil {
		return nil, err
	}
	return pgx.ConnectConfig(ctx, config.ConnConfig)
}

// Connect is Dial for a connection that writes. It prepares the session like
// the pool does.
func Connect(ctx context.Context, pool *Pool) (*pgx.Conn, error) {
	conn, err := Dial(ctx, pool)
	if err != nil {
		return nil, err
	}

	if err := prepareSession(ctx, conn); err != nil {
		HangUp(ctx, conn)
		return nil, err
	}

	return conn, nil
}

// HangUp closes a connection, even after ctx is done.
func HangUp(ctx context.Context, conn interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()

	_ = conn.Close(ctx)
}
