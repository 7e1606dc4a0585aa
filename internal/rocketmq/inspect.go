package rocketmq

import (
	"context"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Inspection has facts that a broker reports about itself.
type Inspection struct {
	Version    string            // such as "5.4.0"
	Settings   map[string]string // by their names in broker.conf
	ClockAhead time.Duration     // how far the broker's clock is ahead of this machine's, to a second
}

// Inspect asks a broker about itself.
func (c *Client) Inspect(ctx context.Context, broker string) (*Inspection, error) {
	settings, err := c.remote.Admin().BrokerConfig(ctx, broker)
	if err != nil {
		return nil, QueryError(err, "asking for the broker's settings")
	}

	askedAt := time.Now()
	info, err := c.remote.Admin().RuntimeInfo(ctx, broker)
	if err != nil {
		return nil, QueryError(err, "asking for the broker's version")
	}

	now, err := brokerTime(info)
	if err != nil {
		return nil, err
	}

	version := strings.ReplaceAll(strings.TrimPrefix(info["brokerVersionDesc"], "V"), "_", ".")
	ahead := now.Sub(askedAt.Add(time.Since(askedAt) / 2))

	return &Inspection{Version: version, Settings: settings, ClockAhead: ahead}, nil
}

// uptimePattern matches the broker's text for how long it has run
// (StoreStatsService.getFormatRuntime). Large numbers have separators.
var uptimePattern = regexp.MustCompile(`^\[ (.+) days, (\d+) hours, (\d+) minutes, (\d+) seconds \]$`)

// brokerTime returns the broker's clock at the time of its answer. A broker
// does not report its time, only when it started and for how long it has run.
func brokerTime(info map[string]string) (time.Time, error) {
	errUnknown := errors.New("the broker does not report its time")

	start, err := strconv.ParseInt(info["bootTimestamp"], 10, 64)
	parts := uptimePattern.FindStringSubmatch(info["runtime"])
	if err != nil || parts == nil {
		return time.Time{}, errUnknown
	}

	var uptime time.Duration
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second} {
		digits := strings.Map(func(r rune) rune {
			if r < '0' || r > '9' {
				return -1
			}
			return r
		}, parts[i+1])

		n, err := strconv.Atoi(digits)
		if err != nil {
			return time.Time{}, errUnknown
		}
		uptime += time.Duration(n) * unit
	}

	return time.UnixMilli(start).Add(uptime + time.Second/2), nil // the broker cuts off fractions of a second
}
