package server

import (
	"errors"
	"fmt"

	"github.com/txsvc/txsvc/internal/auth/access"
)

// bounding has the settings that limit the load.
type bounding struct {
	MaxInFlight       int    `env:"TXSVC_MAX_IN_FLIGHT" default:"1024" help:"Transactions in flight at once; more are answered 503, and fewer when more come than can be served."`
	MaxInFlightPerKey int    `env:"TXSVC_MAX_IN_FLIGHT_PER_KEY" default:"0" help:"Requests that one key may have in flight, unless it has a limit of its own; more are answered 429. 0: no limit."`
	MaxConnections    int    `env:"TXSVC_MAX_CONNECTIONS" default:"4096" help:"Connections that clients may have; one more takes the place of an idle one, or waits."`
	H2C               bool   `name:"h2c" env:"TXSVC_H2C" help:"HTTP/2 also without TLS, with prior knowledge."`
	RatePerKey        string `env:"TXSVC_RATE_PER_KEY" default:"0" placeholder:"RATE" help:"How many requests one key may send, e.g. 100/s or 100/s,burst=200, unless it has a rate of its own; more are answered 429. 0: no limit."`
}

func (b bounding) validate() error {
	if b.MaxInFlight < 1 {
		return errors.New("TXSVC_MAX_IN_FLIGHT must be at least 1")
	}
	if b.MaxConnections < 1 {
		return errors.New("TXSVC_MAX_CONNECTIONS must be at least 1")
	}
	if b.MaxInFlightPerKey < 0 {
		return errors.New("TXSVC_MAX_IN_FLIGHT_PER_KEY must be at least 1, or 0 for no limit")
	}
	if _, err := access.ParseRate(b.RatePerKey); err != nil {
		return fmt.Errorf("TXSVC_RATE_PER_KEY: %q %w", b.RatePerKey, err)
	}
	return nil
}

// limiter returns a limiter with the configured default limits per API key.
func (b bounding) limiter() *access.Limiter {
	rate, _ := access.ParseRate(b.RatePerKey) // validate has checked the format
	return access.NewLimiter(access.Limits{MaxInFlight: b.MaxInFlightPerKey, Rate: rate})
}
