package sessions_test

import (
	"crypto/tls"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/txsvc/txsvc/test/harness/ca"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// New connections use the present contents of the password file and the
// certificates, for each server of the URL.
func TestRenewedCredentials(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct{ mode, before string }{
		"verify-full":   {mode: "verify-full"},
		"verify-ca":     {mode: "verify-ca"},
		"second server": {mode: "verify-full", before: "127.0.0.1:1,"},
	} {
		t.Run(name, func(t *testing.T) {
			u, err := url.Parse(stacktest.NewDatabase(t))
			if err != nil {
				t.Fatal(err)
			}

			renewed := ca.New(t)
			password, _ := u.User.Password()
			u.User = url.User(u.User.Username())
			u.Host = test.before + demandCertificate(t, renewed, u.Host)

			dir := t.TempDir()
			query := writeCredentials(t, dir, ca.New(t), "expired")
			query.Set("sslmode", test.mode)
			u.RawQuery = query.Encode()
			pool := pgtest.NewPool(t, u.String())

			writeCredentials(t, dir, renewed, password)
			if err := pool.Ping(t.Context()); err != nil {
				t.Errorf("got %v, want a connection with the renewed credentials", err)
			}
		})
	}
}

// writeCredentials writes a client's files, and returns the parameters that name them.
func writeCredentials(t *testing.T, dir string, authority *ca.Authority, password string) url.Values {
	t.Helper()
	pair := authority.Issue(t, "client")

	query := url.Values{}
	for name, text := range map[string][]byte{
		"passfile":    []byte("*:*:*:*:" + password),
		"sslrootcert": authority.PEM,
		"sslcert":     pair.Cert,
		"sslkey":      pair.Key,
	} {
		query.Set(name, filepath.Join(dir, name))
		if err := os.WriteFile(query.Get(name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return query
}

// demandCertificate returns the address of a proxy for the server, which takes only
// TLS with a certificate of the authority.
func demandCertificate(t *testing.T, authority *ca.Authority, server string) string {
	t.Helper()
	config := &tls.Config{
		Certificates: []tls.Certificate{authority.Issue(t, "server", "127.0.0.1").Certificate(t)},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    authority.Pool(),
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forwardTLS(client, config, server)
		}
	}()
	return listener.Addr().String()
}

// forwardTLS agrees to the client's request for TLS, and forwards the session without it.
func forwardTLS(client net.Conn, config *tls.Config, server string) {
	defer client.Close()

	var sslRequest [8]byte
	if _, err := io.ReadFull(client, sslRequest[:]); err != nil {
		return
	}
	_, _ = io.WriteString(client, "S")

	upstream, err := net.Dial("tcp", server)
	if err != nil {
		return
	}
	defer upstream.Close()

	secured := tls.Server(client, config)
	go func() { _, _ = io.Copy(secured, upstream) }()
	_, _ = io.Copy(upstream, secured)
}
