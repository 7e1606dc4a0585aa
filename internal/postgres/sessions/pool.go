package sessions

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// NewPool returns a pool for the URL, with the limits on which local
// transactions rely. It does not connect yet.
func NewPool(ctx context.Context, url string, timing txn.Timing, log *slog.Logger) (*Pool, error) {
	config, err := pgurl.Parse(url)
	if err != nil {
		return nil, err
	}

	applyDefaults(config, url, timing)
	applyOwnSettings(ctx, config.ConnConfig, timing, log)

	// Ping a connection before use if it has been idle for long, or if anything
	// has arrived on it. So the service notices that a server is gone before it
	// sends a statement, while it is still certain that nothing was changed.
	config.ShouldPing = func(_ context.Context, p pgxpool.ShouldPingParams) bool {
		return p.IdleDuration > timing.PingAfter || !Silent(p.Conn.PgConn().Conn())
	}
	config.ConnConfig.OnNotice = noticeHandler(log)

	filter := &filter{url: url, probing: make(chan struct{}, 1), standing: standing{log: log}}
	filter.install(config)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	filter.watch(pool)

	return &Pool{
		Pool:     pool,
		size:     config.MaxConns,
		filter:   filter,
		limit:    &filter.limit,
		standing: &filter.standing,
		logins:   &filter.logins,
	}, nil
}

// Dial opens a connection outside the pool, with the pool's settings.
func Dial(ctx context.Context, pool *Pool) (*pgx.Conn, error) {
	config := pool.Config()
	if err := config.BeforeConnect(ctx, config.ConnConfig); err != nil {
		return nil, err
	}

	conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
	pool.logins.record(err)

	return conn, err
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
