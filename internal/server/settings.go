package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/auth/certs"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/library"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Database has the PostgreSQL URL. Commands that need it embed this type.
type Database struct {
	DatabaseURL string `env:"TXSVC_DATABASE_URL" placeholder:"URL" help:"PostgreSQL URL."`
}

// Check returns an error if the URL is missing. A method named Validate would
// be called by the parser of the command line, before commands have taken
// missing settings from txsvc dev.
func (d Database) Check() error {
	if d.DatabaseURL == "" {
		return errors.New("TXSVC_DATABASE_URL is not set: it names the PostgreSQL database, " +
			"e.g. postgres://user@host/db")
	}
	return nil
}

// Cluster has the settings for connections to RocketMQ.
type Cluster struct {
	Nameservers   []string `env:"TXSVC_NAMESERVERS" placeholder:"HOST:PORT" help:"RocketMQ name servers, comma-separated."`
	Proxy         string   `env:"TXSVC_PROXY" placeholder:"HOST:PORT" help:"gRPC address of a RocketMQ 5 proxy. Use it only if you cannot reach name servers; see docs/managed.md."`
	Namespace     string   `name:"rocketmq-namespace" env:"TXSVC_ROCKETMQ_NAMESPACE" placeholder:"NAME" help:"Namespace in the requests to the proxy, such as the id of a managed instance."`
	AccessKey     string   `env:"TXSVC_ROCKETMQ_ACCESS_KEY" placeholder:"KEY" help:"Access key of the broker's access control."`
	SecretKey     Secret   `env:"TXSVC_ROCKETMQ_SECRET_KEY" placeholder:"KEY" help:"Secret key of the broker's access control."`
	BrokerTLSCA   string   `name:"rocketmq-tls-ca" env:"TXSVC_ROCKETMQ_TLS_CA" placeholder:"FILE" help:"PEM file of root certificates for name servers and brokers; turns TLS to RocketMQ on."`
	BrokerTLSCert string   `name:"rocketmq-tls-cert" env:"TXSVC_ROCKETMQ_TLS_CERT" placeholder:"FILE" help:"PEM file of the client certificate for RocketMQ."`
	BrokerTLSKey  string   `name:"rocketmq-tls-key" env:"TXSVC_ROCKETMQ_TLS_KEY" placeholder:"FILE" help:"PEM file of the private key for --rocketmq-tls-cert."`
}

// Producer has the settings for sending half messages.
type Producer struct {
	Group     string `env:"TXSVC_ROCKETMQ_GROUP" default:"txsvc" help:"Producer group. All replicas share it, and no other service may use it."`
	Transport string `env:"TXSVC_ROCKETMQ_TRANSPORT" default:"native" enum:"native,library" help:"Client for half messages: native, or library (rocketmq-client-go)."`
}

// Broker has all RocketMQ settings of the service.
type Broker struct {
	Cluster
	Producer
}

// Check returns an error if settings are missing or contradict one another.
func (c Cluster) Check() error {
	switch {
	case len(c.Nameservers) > 0 && c.Proxy != "":
		return errors.New("set only one of TXSVC_NAMESERVERS and TXSVC_PROXY; with name servers, " +
			"the service reaches the brokers directly and gives stronger guarantees")
	case c.Proxy != "" && !isAddress(c.Proxy):
		return fmt.Errorf("TXSVC_PROXY: %q is not host:port", c.Proxy)
	case c.Namespace != "" && c.Proxy == "":
		return errors.New("TXSVC_ROCKETMQ_NAMESPACE works only with TXSVC_PROXY")
	case strings.ContainsFunc(c.Namespace, func(r rune) bool { return r <= ' ' || r > '~' }):
		return fmt.Errorf("TXSVC_ROCKETMQ_NAMESPACE: %q must be printable ASCII without spaces", c.Namespace)
	case c.Proxy == "" && len(c.Nameservers) == 0:
		return errors.New("TXSVC_NAMESERVERS is not set: it names RocketMQ's name servers, e.g. 127.0.0.1:9876")
	}

	for _, ns := range c.Nameservers {
		if !isAddress(ns) {
			return fmt.Errorf("TXSVC_NAMESERVERS: %q is not host:port", ns)
		}
	}

	if (c.AccessKey == "") != (c.SecretKey == "") {
		return errors.New("TXSVC_ROCKETMQ_ACCESS_KEY and TXSVC_ROCKETMQ_SECRET_KEY must be set together")
	}

	hasHalfAPair := (c.BrokerTLSCert == "") != (c.BrokerTLSKey == "")
	lacksCA := c.BrokerTLSCert != "" && c.BrokerTLSCA == ""
	if hasHalfAPair || lacksCA {
		return errors.New("TXSVC_ROCKETMQ_TLS_CERT and TXSVC_ROCKETMQ_TLS_KEY must be set together, " +
			"and need TXSVC_ROCKETMQ_TLS_CA")
	}
	if c.BrokerTLSCA != "" {
		if _, err := c.TLS()(); err != nil {
			return fmt.Errorf("TXSVC_ROCKETMQ_TLS_CA, _CERT and _KEY: %w", err)
		}
	}

	return nil
}

func isAddress(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return false
	}

	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil && !strings.ContainsAny(host, "\"' /")
}

// isOrigin reports whether s is an HTTP or HTTPS origin, without a path and
// without a wildcard.
func isOrigin(s string) bool {
	u, err := url.Parse(s)
	if err != nil || strings.Contains(s, "*") {
		return false
	}

	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && s == u.Scheme+"://"+u.Host
}

// TLS returns the TLS settings for RocketMQ. They are read again for each
// connection, so that renewed certificates are used.
func (c Cluster) TLS() func() (*tls.Config, error) {
	if c.BrokerTLSCA == "" {
		return nil
	}
	return func() (*tls.Config, error) { return certs.Client(c.BrokerTLSCA, c.BrokerTLSCert, c.BrokerTLSKey) }
}

// Check returns an error if settings are missing or contradict one another.
func (b Broker) Check() error {
	if b.BrokerTLSCA != "" && b.Transport == transportLibrary {
		return errors.New("TXSVC_ROCKETMQ_TLS_CA needs TXSVC_ROCKETMQ_TRANSPORT=native: " +
			"the library does not check certificates")
	}
	return b.Cluster.Check()
}

// ClientConfig returns the settings of a client that reaches brokers through
// name servers.
func (b Broker) ClientConfig(log *slog.Logger) rocketmq.Config {
	c := rocketmq.Config{
		Nameservers: b.Nameservers,
		Group:       b.Group,
		AccessKey:   b.AccessKey,
		SecretKey:   string(b.SecretKey),
		TLS:         b.TLS(),
		Timing:      txn.DefaultTiming(),
		Logger:      log,
	}

	if b.Transport == transportLibrary {
		libraryConfig := library.Config{
			Nameservers: c.Nameservers,
			Group:       c.Group,
			AccessKey:   c.AccessKey,
			SecretKey:   c.SecretKey,
			SendTimeout: c.Timing.SendTimeout,
		}
		c.NewHalfSender = func(remote *remoting.Client) rocketmq.HalfSender {
			return library.New(libraryConfig, remote)
		}
	}

	return c
}

// The ways to send half messages: by package remoting, or through rocketmq-client-go.
const (
	TransportNative  = "native"
	transportLibrary = "library"
)

// Secret is a string that fmt and slog print as "(secret)".
type Secret string

// String hides the value.
func (Secret) String() string { return "(secret)" }

// LogValue hides the value.
func (Secret) LogValue() slog.Value { return slog.StringValue("(secret)") }

// Options has the settings that serve and dev share.
type Options struct {
	Listen          string        `env:"TXSVC_LISTEN" default:"127.0.0.1:8080" help:"Address to listen on. Any address except loopback requires authentication or TXSVC_INSECURE=1."`
	AllowedHosts    []string      `env:"TXSVC_ALLOWED_HOSTS" placeholder:"HOST[:PORT]" help:"Names to accept in the Host and Origin headers, besides localhost and IP addresses; * accepts all. Without this flag, names are checked only on loopback."`
	CORSOrigins     []string      `name:"cors-origins" env:"TXSVC_CORS_ORIGINS" placeholder:"ORIGIN" help:"Exact origins that browsers may call from, e.g. https://console.example.com; comma-separated."`
	Insecure        bool          `env:"TXSVC_INSECURE" help:"Serve without authentication, even on an address other than loopback."`
	Config          string        `env:"TXSVC_CONFIG" placeholder:"FILE" help:"YAML file of kinds and topics."`
	ShutdownTimeout time.Duration `env:"TXSVC_SHUTDOWN_TIMEOUT" default:"25s" help:"How long after SIGTERM running requests are cut off. Includes --drain-delay."`
	DrainDelay      time.Duration `env:"TXSVC_DRAIN_DELAY" default:"5s" help:"How long after SIGTERM new requests are still accepted, while /balancerz and /readyz answer 503."`
	Retention       time.Duration `env:"TXSVC_RETENTION" default:"168h" help:"How long to keep finished transactions. After that, the same id starts a new transaction. 0: forever."`
	AuthOptions
	loadLimits
	Participants
	Logging
}

// Check checks the settings. hasOwnKeys means that the caller provides API keys
// itself.
func (s Options) Check(hasOwnKeys bool) error {
	if err := s.loadLimits.validate(); err != nil {
		return err
	}

	if s.DrainDelay < 0 || (s.DrainDelay > 0 && s.DrainDelay >= s.ShutdownTimeout) {
		return fmt.Errorf(
			"TXSVC_DRAIN_DELAY=%s must be shorter than TXSVC_SHUTDOWN_TIMEOUT=%s, which includes the delay, or be 0",
			s.DrainDelay, s.ShutdownTimeout)
	}
	if s.Retention != 0 && s.Retention < time.Minute {
		return errors.New("TXSVC_RETENTION must be at least 1m, or 0 to keep transactions for ever")
	}

	for _, name := range s.AllowedHosts {
		if name == "" || strings.ContainsAny(name, "/ \t@") {
			return fmt.Errorf("TXSVC_ALLOWED_HOSTS: %q is not a host, host:port or *", name)
		}
	}
	for _, origin := range s.CORSOrigins {
		if !isOrigin(origin) {
			return fmt.Errorf("TXSVC_CORS_ORIGINS: %q is not an origin like https://console.example.com or "+
				"http://localhost:3000, without a path and without *", origin)
		}
	}

	host, _, err := net.SplitHostPort(s.Listen)
	if err != nil {
		return fmt.Errorf("TXSVC_LISTEN: %q is not host:port", s.Listen)
	}
	if err := s.AuthOptions.validate(); err != nil {
		return err
	}

	authenticates := hasOwnKeys || s.requiresKey() || s.TLSClientCA != ""
	if !s.Insecure && !IsLoopback(host) && !authenticates {
		return unprotectedAddressError(s.Listen)
	}

	return nil
}

// hosts are the names that requests may be addressed to.
func (s Options) hosts() http.Hosts {
	return http.Hosts{Names: s.AllowedHosts, Loopback: s.IsLoopback()}
}

// IsLoopback reports whether only this machine can send requests.
func (s Options) IsLoopback() bool {
	host, _, _ := net.SplitHostPort(s.Listen) // Check has checked the format
	return IsLoopback(host)
}

// IsLoopback reports whether the host is this machine alone.
func IsLoopback(host string) bool {
	if host == "localhost" {
		return true
	}

	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// Logging has the settings of the log, which goes to standard error.
type Logging struct {
	LogLevel  string `env:"TXSVC_LOG_LEVEL" default:"info" enum:"debug,info,warn,error" help:"Log level: debug, info, warn or error."`
	LogFormat string `env:"TXSVC_LOG_FORMAT" default:"json" enum:"json,text" help:"Log format: json or text. Unless it is set, commands other than serve print plain sentences."`
}

// Level returns the lowest level that is logged.
func (l Logging) Level() slog.Level {
	var level slog.Level
	_ = level.UnmarshalText([]byte(strings.ToUpper(l.LogLevel))) // the command line accepts only valid levels

	return level
}

// Logger returns the command's logger.
func (l Logging) Logger(w io.Writer) *slog.Logger {
	options := &slog.HandlerOptions{Level: l.Level()}
	if l.LogFormat == "text" {
		return slog.New(slog.NewTextHandler(w, options))
	}
	return slog.New(slog.NewJSONHandler(w, options))
}

// OpenDatabase connects to the database of TXSVC_DATABASE_URL.
func OpenDatabase(ctx context.Context, url string, timing txn.Timing, log *slog.Logger) (*postgres.DB, error) {
	db, err := postgres.Open(ctx, url, timing, log)
	if err != nil {
		return nil, fmt.Errorf("TXSVC_DATABASE_URL: %w", err)
	}
	return db, nil
}
