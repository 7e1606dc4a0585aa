package sessions

import (
	"crypto/tls"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// renewCredentials reads the password file and the root certificates again. It
// keeps the first ones if it cannot, because a renewal may be replacing the files.
func renewCredentials(url string, config *pgx.ConnConfig) {
	renewed, err := pgurl.Parse(url)
	if err != nil {
		return
	}

	config.Password = renewed.ConnConfig.Password

	// pgx reads the client's certificate itself, but sends none for a tls.Config
	// that was replaced.
	used, fresh := tlsConfigs(config), tlsConfigs(renewed.ConnConfig)
	//nolint:gosec // the values are those of pgx for the sslmode, and it resumes no TLS sessions
	for i := range min(len(used), len(fresh)) {
		used[i].RootCAs = fresh[i].RootCAs
		used[i].ServerName = fresh[i].ServerName
		used[i].InsecureSkipVerify = fresh[i].InsecureSkipVerify
		used[i].VerifyPeerCertificate = fresh[i].VerifyPeerCertificate
	}
}

// tlsConfigs returns the settings of each server that is tried with TLS.
func tlsConfigs(config *pgx.ConnConfig) []*tls.Config {
	var all []*tls.Config
	if config.TLSConfig != nil {
		all = append(all, config.TLSConfig)
	}
	for _, server := range config.Fallbacks {
		if server.TLSConfig != nil {
			all = append(all, server.TLSConfig)
		}
	}
	return all
}
