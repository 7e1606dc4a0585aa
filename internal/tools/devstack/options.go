package devstack

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"
)

// Options are the options of a stack. Only Dir is required.
type Options struct {
	Dir string // has the state of the stack between runs; created if it is missing

	// Ports on 127.0.0.1. 0 chooses a free port, and the next start in Dir uses
	// it again if it is still free. A broker at port p also uses p-2 and p+1.
	// BrokerPort is the port of the first broker. The others always get free
	// ports.
	PostgresPort, NamesrvPort, BrokerPort, ProxyPort int

	DatabaseOnly bool // no RocketMQ
	BrokersOnly  bool // no PostgreSQL
	Brokers      int  // number of masters, named broker-a, broker-b, …; default 1
	Slaves       bool // each master has a slave, which copies it
	// Also run a proxy, for clients that speak gRPC; it needs the constant
	// RocketMQVersion.
	Proxy          bool
	BrokerConfig   map[string]string // more lines for every broker.conf; they override the package's own
	PostgresConfig map[string]string // more settings for postgresql.conf; they override the package's own
	JavaOptions    []string          // more JVM options for name server and brokers
	// Files for the home directory of each RocketMQ process and of mqadmin, by
	// their path there.
	HomeFiles map[string]string

	// WholeChecksums makes the brokers' checksums cover properties, too.
	// Otherwise a broker that is killed while it writes can keep a message that
	// lacks some. Use it only from the first start in Dir on, because brokers
	// drop messages without such a checksum.
	WholeChecksums bool

	// ClassArchive starts RocketMQ from an archive of its classes. The first
	// such start creates the archive in the cache, and takes 15 s longer. All
	// later ones need half the CPU time.
	ClassArchive bool

	// TimerSlack is how late the timers of name server and brokers may be, on
	// Linux. 0 is the kernel's default of 50 µs. An idle broker polls, and so
	// wakes up some thousand times a second, which needs a twentieth of a core.
	// With 10 ms it wakes up a hundred times, and consumers may see messages
	// that much later.
	TimerSlack time.Duration

	// RocketMQVersion is the version of name server and brokers, from 4.9 on.
	// It is empty for the pinned version.
	RocketMQVersion string
	// PostgresVersion is the version of PostgreSQL, such as 14.20. It is empty
	// for the pinned version.
	PostgresVersion string

	// PostgresUser is the unprivileged user that runs PostgreSQL if this
	// process is root. The default is the user nobody.
	PostgresUser string
	CacheDir     string // for the binaries; empty: a directory in the user's cache

	// Called at the beginning of each step, and never by two goroutines at
	// once; nil: no messages.
	Progress func(step string)
	Logger   *slog.Logger // logs children that end unexpectedly; nil: no log
}

func (o Options) withDefaults() (Options, error) {
	if o.Dir == "" {
		return o, errors.New("no directory given")
	}

	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return o, fmt.Errorf("resolving %s: %w", o.Dir, err)
	}
	o.Dir = dir

	o.Brokers = max(o.Brokers, 1)
	if o.Brokers > 26 {
		return o, fmt.Errorf("%d brokers asked for, at most 26 are possible", o.Brokers)
	}

	if o.PostgresUser == "" {
		o.PostgresUser = "nobody"
	}
	if o.RocketMQVersion == "" {
		o.RocketMQVersion = RocketMQVersion
	}
	if o.PostgresVersion == "" {
		o.PostgresVersion = PostgresVersion
	}

	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}

	return o, nil
}
