package cli

import (
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/cli/doctor"
	"github.com/txsvc/txsvc/internal/server"
)

// productionSettings describes the settings that doctor.Settings judges.
// database is nil if the database's URL is invalid.
func (c *doctorCommand) productionSettings(database *pgconn.Config) doctor.Settings {
	settings := doctor.Settings{Retention: c.Retention}

	if database != nil && isRemoteHost(database.Host) && !verifiesServer(database) {
		settings.Unprotected = append(settings.Unprotected, "PostgreSQL")
	}

	servers := append([]string{c.Proxy}, c.Nameservers...)
	if c.BrokerTLSCA == "" && slices.ContainsFunc(servers, isRemoteAddress) {
		settings.Unprotected = append(settings.Unprotected, "RocketMQ")
	}

	if c.IsLoopback() {
		return settings
	}

	if c.TLSCert == "" {
		settings.Unprotected = append(settings.Unprotected, "HTTP clients")
	}
	settings.Unauthenticated = c.Insecure && c.APIKeysFile == "" && !c.APIKeysDB && c.JWKSURL == "" &&
		c.TLSClientCA == ""

	return settings
}

// verifiesServer reports whether the URL has sslmode=verify-full or verify-ca.
// For the second, pgx replaces Go's verification with its own.
func verifiesServer(database *pgconn.Config) bool {
	config := database.TLSConfig
	return config != nil && (!config.InsecureSkipVerify || config.VerifyPeerCertificate != nil)
}

func isRemoteAddress(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && isRemoteHost(host)
}

// isRemoteHost reports whether the host is neither loopback nor the directory of
// a Unix socket.
func isRemoteHost(host string) bool {
	return !strings.HasPrefix(host, "/") && !server.IsLoopback(host)
}
