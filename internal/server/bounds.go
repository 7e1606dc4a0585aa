package server

import (
	"errors"
	"fmt"
	"strings"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// loadLimits has the settings that limit the load.
type loadLimits struct {
	MaxInFlight       int    `env:"TXSVC_MAX_IN_FLIGHT" default:"1024" help:"Maximum concurrent transactions; further requests get 503. Under overload, txsvc admits fewer."`
	MaxInFlightPerKey int    `env:"TXSVC_MAX_IN_FLIGHT_PER_KEY" default:"0" help:"Maximum concurrent requests per API key, unless the key has its own limit; further requests get 429. 0: no limit."`
	MaxConnections    int    `env:"TXSVC_MAX_CONNECTIONS" default:"4096" help:"Maximum client connections; a further connection replaces an idle one, or waits."`
	PoolMaxConns      int    `env:"TXSVC_POOL_MAX_CONNS" default:"0" help:"Maximum connections in the database pool, unless the URL has pool_max_conns. 0: 32."`
	H2C               bool   `name:"h2c" env:"TXSVC_H2C" help:"Accept HTTP/2 without TLS (prior knowledge)."`
	RatePerKey        string `env:"TXSVC_RATE_PER_KEY" default:"0" placeholder:"RATE" help:"Maximum request rate per API key, e.g. 100/s or 100/s,burst=200, unless the key has its own rate; further requests get 429. 0: no limit."`
}

func (b loadLimits) validate() error {
	if b.MaxInFlight < 1 {
		return errors.New("TXSVC_MAX_IN_FLIGHT must be at least 1")
	}
	if b.MaxConnections < 1 {
		return errors.New("TXSVC_MAX_CONNECTIONS must be at least 1")
	}
	if b.PoolMaxConns < 0 {
		return errors.New("TXSVC_POOL_MAX_CONNS must be at least 1, or 0 for the default")
	}
	if b.MaxInFlightPerKey < 0 {
		return errors.New("TXSVC_MAX_IN_FLIGHT_PER_KEY must be at least 1, or 0 for no limit")
	}
	if _, err := access.ParseRate(b.RatePerKey); err != nil {
		return fmt.Errorf("TXSVC_RATE_PER_KEY: %q %w", b.RatePerKey, err)
	}

	return nil
}

// PoolURL returns the database's URL with the size of the pool.
func (b loadLimits) PoolURL(url string) string {
	if b.PoolMaxConns == 0 || pgurl.Sets(url, "pool_max_conns") {
		return url
	}

	separator := " "
	if strings.HasPrefix(url, "postgres://") || strings.HasPrefix(url, "postgresql://") {
		separator = "?"
		if strings.Contains(url, "?") {
			separator = "&"
		}
	}

	return fmt.Sprintf("%s%spool_max_conns=%d", url, separator, b.PoolMaxConns)
}

// limiter returns a limiter with the configured default limits per API key.
func (b loadLimits) limiter() *access.Limiter {
	rate, _ := access.ParseRate(b.RatePerKey) // validate has checked the format
	return access.NewLimiter(access.Limits{MaxInFlight: b.MaxInFlightPerKey, Rate: rate})
}
