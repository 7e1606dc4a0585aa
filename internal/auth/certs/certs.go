// Package certs loads TLS certificates: those of the service, which it reloads
// when their files change, and those for connections to RocketMQ. Of this
// module, it imports only plaintext and watch.
package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/util/plaintext"
	"github.com/txsvc/txsvc/internal/util/watch"
)

// Files are the names of PEM files.
type Files struct {
	Cert string // the certificate, followed by those between it and the root
	Key  string // its private key
	// ClientCA has the roots of the clients' certificates. If it is empty,
	// clients need no certificate.
	ClientCA string
}

// Validate returns an error if a setting is missing.
func (f Files) Validate() error {
	if (f.Cert == "") != (f.Key == "") {
		return errors.New("TXSVC_TLS_CERT and TXSVC_TLS_KEY must be set together")
	}
	if f.ClientCA != "" && f.Cert == "" {
		return errors.New("TXSVC_TLS_CLIENT_CA needs TXSVC_TLS_CERT and TXSVC_TLS_KEY: " +
			"client certificates work only with TLS")
	}

	return nil
}

// Open returns the TLS configuration of a server. While the returned watcher
// runs, new connections use the current files. If these are broken, the last
// good ones stay in use.
func Open(files Files, log *slog.Logger) (*tls.Config, *watch.Files, error) {
	paths := []string{files.Cert, files.Key}
	if files.ClientCA != "" {
		paths = append(paths, files.ClientCA)
	}

	var current atomic.Pointer[tls.Config]
	watcher, err := watch.Open("the TLS certificate", paths, func(contents [][]byte) error {
		config, err := load(files, contents)
		if err == nil {
			current.Store(config)
		}
		return err
	}, log)
	if err != nil {
		return nil, nil, err
	}

	config := current.Load().Clone()
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return current.Load(), nil }

	return config, watcher, nil
}

func load(files Files, contents [][]byte) (*tls.Config, error) {
	pair, err := tls.X509KeyPair(pemText(contents[0]), pemText(contents[1]))
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", files.Cert, files.Key, err)
	}

	config := &tls.Config{
		MinVersion:   tls.VersionTLS12,
		Certificates: []tls.Certificate{pair},
		NextProtos:   []string{"h2", "http/1.1"},
	}

	if files.ClientCA != "" {
		config.ClientAuth = tls.RequireAndVerifyClientCert
		config.ClientCAs = x509.NewCertPool()
		if !config.ClientCAs.AppendCertsFromPEM(pemText(contents[2])) {
			return nil, fmt.Errorf("%s: has no certificate", files.ClientCA)
		}
	}

	return config, nil
}

// Client returns the TLS configuration for connections to servers whose
// certificates are issued by the authorities in the file roots. cert and key
// name the client's own certificate, or are empty.
func Client(roots, cert, key string) (*tls.Config, error) {
	text, err := os.ReadFile(roots) //nolint:gosec // the operator names it
	if err != nil {
		return nil, err //nolint:wrapcheck // the error already names the file
	}

	config := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(pemText(text)) {
		return nil, fmt.Errorf("%s: has no certificate", roots)
	}

	if cert == "" {
		return config, nil
	}

	pair, err := loadPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", cert, key, err)
	}
	config.Certificates = []tls.Certificate{pair}

	return config, nil
}

func loadPair(certPath, keyPath string) (tls.Certificate, error) {
	cert, certErr := os.ReadFile(certPath) //nolint:gosec // the operator names it
	key, keyErr := os.ReadFile(keyPath)    //nolint:gosec // the operator names it
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}

	return tls.X509KeyPair(pemText(cert), pemText(key))
}

// pemText decodes a file, unless it is no text. PEM allows any bytes around its
// blocks, such as the names in Latin-1 that openssl pkcs12 writes.
func pemText(file []byte) []byte {
	if text, err := plaintext.UTF8(file); err == nil {
		return text
	}

	return file
}
