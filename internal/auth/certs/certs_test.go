package certs_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/auth/certs"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/ca"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const waitTimeout = 20 * time.Second

// testServer is a TLS server that reloads its certificates when their files change.
type testServer struct {
	t      *testing.T
	dir    string
	addr   string
	roots  *x509.CertPool
	log    lockedBuffer
	broken func() bool
}

type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *lockedBuffer) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

func (s *testServer) write(name string, text []byte) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		s.t.Fatal(err)
	}
	return path
}

func serve(t *testing.T, issuer *ca.Authority, clients *ca.Authority) *testServer {
	t.Helper()

	s := &testServer{t: t, dir: t.TempDir(), roots: issuer.Pool()}
	pair := issuer.Issue(t, "first", "127.0.0.1")
	files := certs.Files{Cert: s.write("cert", pair.Cert), Key: s.write("key", pair.Key)}
	if clients != nil {
		files.ClientCA = s.write("ca", clients.PEM)
	}

	config, watched, err := certs.Open(files, slog.New(slog.NewTextHandler(&s.log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	s.broken = watched.Broken

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.addr = listener.Addr().String()

	server := &http.Server{
		TLSConfig: config,
		ErrorLog:  slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			client := ""
			if len(r.TLS.PeerCertificates) > 0 {
				client = r.TLS.PeerCertificates[0].Subject.CommonName
			}
			fmt.Fprint(w, r.Proto, " ", client)
		}),
	}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = server.ServeTLS(listener, "", "") })
	running.Go(func() { watched.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		server.Close()
		running.Wait()
	})

	return s
}

// get opens a connection. It returns the name in the server's certificate, and
// the answer.
func (s *testServer) get(change func(*tls.Config)) (name, answer string, err error) {
	config := &tls.Config{RootCAs: s.roots, NextProtos: []string{"h2", "http/1.1"}}
	if change != nil {
		change(config)
	}
	transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()

	response, err := (&http.Client{Transport: transport, Timeout: waitTimeout}).Get("https://" + s.addr)
	if err != nil {
		return "", "", err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	return response.TLS.PeerCertificates[0].Subject.CommonName, string(text), err
}

func TestNewCertificateIsUsed(t *testing.T) {
	t.Parallel()

	issuer := ca.New(t)
	s := serve(t, issuer, nil)

	if name, answer, err := s.get(nil); err != nil || name != "first" || answer != "HTTP/2.0 " {
		t.Fatalf("got %s, %q (%v), want the first certificate over HTTP/2", name, answer, err)
	}

	if _, _, err := s.get(func(c *tls.Config) {
		c.MaxVersion = tls.VersionTLS11
		c.MinVersion = tls.VersionTLS10
	}); err == nil {
		t.Error("TLS 1.1 was spoken")
	}
	if _, _, err := s.get(func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }); err != nil {
		t.Errorf("TLS 1.2: %v", err)
	}

	second := issuer.Issue(t, "second", "127.0.0.1")
	s.write("cert", second.Cert) // the key still belongs to the first certificate
	await.True(t, waitTimeout, "the mismatch to be noticed", s.broken)
	if name, _, err := s.get(nil); err != nil || name != "first" {
		t.Errorf("got %s (%v), want the first certificate while the new one does not fit its key", name, err)
	}

	s.write("key", second.Key)
	await.Success(t, waitTimeout, func() error {
		if name, _, err := s.get(nil); err != nil || name != "second" || s.broken() {
			return fmt.Errorf("got %s (%w), want the second certificate", name, err)
		}
		return nil
	})

	if log := s.log.text(); strings.Count(log, "level=ERROR") != 1 || strings.Contains(log, "PRIVATE") {
		t.Errorf("got the log\n%s\nwant one error without the key", log)
	}
}

func TestClientsNeedACertificate(t *testing.T) {
	t.Parallel()

	issuer := ca.New(t)
	clients := ca.New(t)
	others := ca.New(t)
	s := serve(t, issuer, clients)
	as := func(pair ca.Pair) func(*tls.Config) {
		return func(c *tls.Config) { c.Certificates = []tls.Certificate{pair.Certificate(t)} }
	}

	if _, _, err := s.get(nil); err == nil {
		t.Error("a client without a certificate was answered")
	}
	if _, _, err := s.get(as(others.Issue(t, "shop"))); err == nil {
		t.Error("a client with a certificate of others was answered")
	}

	shop := clients.Issue(t, "shop")
	if _, answer, err := s.get(as(shop)); err != nil || answer != "HTTP/2.0 shop" {
		t.Errorf("got %q (%v), want the client's name", answer, err)
	}

	// New roots apply to all new connections, even to those that would resume
	// an old session.
	sessions := tls.NewLRUClientSessionCache(8)
	resuming := func(c *tls.Config) {
		as(shop)(c)
		c.ClientSessionCache = sessions
	}
	if _, _, err := s.get(resuming); err != nil {
		t.Fatal(err)
	}

	s.write("ca", others.PEM)
	await.Success(t, waitTimeout, func() error {
		if _, _, err := s.get(resuming); err == nil {
			return fmt.Errorf("the old root still counts")
		}
		return nil
	})
}

// PEM allows any bytes around its blocks, and editors on Windows add a byte order mark.
func TestEncodingsOfFiles(t *testing.T) {
	issuer := ca.New(t)
	pair := issuer.Issue(t, "a")

	for name, form := range map[string]string{
		"Latin-1 from openssl pkcs12": "Bag Attributes\n    friendlyName: M\xfcller\n%s",
		"a zero at the end":           "%s\x00",
		"a byte order mark":           "\ufeff%s",
	} {
		s := &testServer{t: t, dir: t.TempDir()}
		files := certs.Files{
			Cert:     s.write("cert", fmt.Appendf(nil, form, pair.Cert)),
			Key:      s.write("key", fmt.Appendf(nil, form, pair.Key)),
			ClientCA: s.write("ca", fmt.Appendf(nil, form, issuer.PEM)),
		}

		server, _, err := certs.Open(files, slog.New(slog.DiscardHandler))
		if err != nil || !server.ClientCAs.Equal(issuer.Pool()) || len(server.Certificates) != 1 {
			t.Errorf("%s: the server lacks a certificate (%v)", name, err)
		}

		client, err := certs.Client(files.ClientCA, files.Cert, files.Key)
		if err != nil || !client.RootCAs.Equal(issuer.Pool()) || len(client.Certificates) != 1 {
			t.Errorf("%s: the client lacks a certificate (%v)", name, err)
		}
	}
}

func TestFilesAreChecked(t *testing.T) {
	issuer := ca.New(t)
	s := &testServer{t: t, dir: t.TempDir()}
	pair := issuer.Issue(t, "a")
	other := issuer.Issue(t, "b")
	cert := s.write("cert", pair.Cert)
	key := s.write("key", pair.Key)
	otherKey := s.write("other", other.Key)
	empty := s.write("empty", nil)

	for name, tc := range map[string]struct {
		files certs.Files
		want  string
	}{
		"missing":    {certs.Files{Cert: cert, Key: filepath.Join(s.dir, "none")}, "none: no such file"},
		"other key":  {certs.Files{Cert: cert, Key: otherKey}, "other: tls: private key does not match public key"},
		"empty":      {certs.Files{Cert: empty, Key: key}, "empty and "},
		"swapped":    {certs.Files{Cert: key, Key: cert}, "key and "},
		"empty root": {certs.Files{Cert: cert, Key: key, ClientCA: empty}, "empty: has no certificate"},
	} {
		_, _, err := certs.Open(tc.files, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q in it", name, err, tc.want)
		}
	}

	for _, files := range []certs.Files{{Cert: "a"}, {Key: "a"}, {ClientCA: "a"}} {
		if files.Validate() == nil {
			t.Errorf("%+v was taken", files)
		}
	}
}
