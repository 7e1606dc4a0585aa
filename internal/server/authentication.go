package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/auth/certs"
	"github.com/txsvc/txsvc/internal/auth/keyfile"
	"github.com/txsvc/txsvc/internal/auth/token"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/postgres/apikeys"
)

// AuthOptions has the settings for authentication.
type AuthOptions struct {
	APIKeysFile string `name:"api-keys-file" env:"TXSVC_API_KEYS_FILE" placeholder:"FILE" help:"File of API keys, as txsvc keys writes it. txsvc reloads the file when it changes."`
	APIKeysDB   bool   `name:"api-keys-database" env:"TXSVC_API_KEYS_DATABASE" help:"Also read API keys from the database; see txsvc keys new --database."`
	JWKSURL     string `name:"jwks-url" env:"TXSVC_JWKS_URL" placeholder:"URL" help:"URL of the token issuer's public keys (JSON Web Key Set)."`
	JWTIssuer   string `name:"jwt-issuer" env:"TXSVC_JWT_ISSUER" placeholder:"ISS" help:"Issuer (iss) that tokens must name."`
	JWTAudience string `name:"jwt-audience" env:"TXSVC_JWT_AUDIENCE" placeholder:"AUD" help:"Audience (aud) that tokens must name."`
	TLSCert     string `name:"tls-cert" env:"TXSVC_TLS_CERT" placeholder:"FILE" help:"PEM file of the server's certificate chain; turns TLS on. txsvc reloads the TLS files when they change."`
	TLSKey      string `name:"tls-key" env:"TXSVC_TLS_KEY" placeholder:"FILE" help:"PEM file of the private key for --tls-cert."`
	TLSClientCA string `name:"tls-client-ca" env:"TXSVC_TLS_CLIENT_CA" placeholder:"FILE" help:"PEM file of root certificates for clients; makes client certificates mandatory."`
	MetricsKey  bool   `env:"TXSVC_METRICS_KEY" help:"Require the scope read for /metrics, if authentication is configured."`
	OpenAPIKey  bool   `name:"openapi-key" env:"TXSVC_OPENAPI_KEY" help:"Require the scope read for /openapi.yaml, even for the general API."`
}

// requiresKey reports whether requests need a key or a token.
func (o AuthOptions) requiresKey() bool { return o.APIKeysFile != "" || o.APIKeysDB || o.JWKSURL != "" }

func (o AuthOptions) tokenConfig() token.Config {
	return token.Config{URL: o.JWKSURL, Issuer: o.JWTIssuer, Audience: o.JWTAudience}
}

func (o AuthOptions) certFiles() certs.Files {
	return certs.Files{Cert: o.TLSCert, Key: o.TLSKey, ClientCA: o.TLSClientCA}
}

func (o AuthOptions) validate() error {
	if o.JWKSURL == "" && o.JWTIssuer+o.JWTAudience != "" {
		return errors.New("TXSVC_JWT_ISSUER and TXSVC_JWT_AUDIENCE need TXSVC_JWKS_URL: " +
			"the keys with which tokens are signed")
	}
	if o.JWKSURL != "" {
		if err := o.tokenConfig().Validate(); err != nil {
			return fmt.Errorf("TXSVC_JWKS_URL, TXSVC_JWT_ISSUER, TXSVC_JWT_AUDIENCE: %w", err)
		}
	}

	return o.certFiles().Validate()
}

// authentication checks keys and tokens, and reloads keys when they change.
type authentication struct {
	access permit.Access
	tls    *tls.Config         // nil: requests do not come over TLS
	Checks []func() http.Check // for /readyz
	loops  []func(ctx context.Context)
	// tenants returns the tenants that keys and tokens name; nil: there are none.
	tenants func() []string
	// Expiries returns when the API keys expire.
	Expiries func() []access.Expiry
}

// Open loads the API keys. The keys in databaseKeys are read as soon as the database
// answers. extraKeys has additional keys, or is nil.
func (o AuthOptions) Open(
	ctx context.Context, extraKeys *access.Keyring, databaseKeys *apikeys.Table, log *slog.Logger,
) (*authentication, error) {
	opened := &authentication{access: permit.Access{MetricsKey: o.MetricsKey, DocumentKey: o.OpenAPIKey}}
	authenticator := new(access.Authenticator)
	opened.Expiries = authenticator.Expiries
	if extraKeys != nil {
		authenticator.Keyrings = append(authenticator.Keyrings, extraKeys)
	}

	if o.APIKeysFile != "" {
		keyring, files, err := keyfile.Open(o.APIKeysFile, log)
		if err != nil {
			return nil, fmt.Errorf("TXSVC_API_KEYS_FILE: %w", err)
		}

		authenticator.Keyrings = append(authenticator.Keyrings, keyring)
		opened.loops = append(opened.loops, files.Run)
		opened.Checks = append(opened.Checks, func() http.Check {
			return degradingCheck("api_keys_file", !files.Broken(),
				"the key file cannot be used; its previous keys stay valid, and the log has the error")
		})
	}

	if o.APIKeysDB {
		authenticator.Keyrings = append(authenticator.Keyrings, databaseKeys.Keyring())
		opened.loops = append(opened.loops, databaseKeys.Run)
		opened.Checks = append(opened.Checks, func() http.Check {
			return degradingCheck("api_keys_database", !databaseKeys.Failing(),
				"cannot read the keys in the database; the known keys stay valid, and the log has the error")
		})
	}

	if o.JWKSURL != "" {
		tokens, err := token.New(o.tokenConfig(), log)
		if err != nil {
			return nil, err
		}

		tokens.Fetch(ctx)
		authenticator.Tokens = tokens
		opened.loops = append(opened.loops, tokens.Run)
		opened.Checks = append(opened.Checks, func() http.Check {
			return degradingCheck("jwks", !tokens.Failing(),
				"cannot fetch the token issuer's keys; the known keys stay in use, and the log has the error")
		})
	}

	if o.TLSCert != "" {
		config, files, err := certs.Open(o.certFiles(), log)
		if err != nil {
			return nil, fmt.Errorf("TXSVC_TLS_CERT, TXSVC_TLS_KEY, TXSVC_TLS_CLIENT_CA: %w", err)
		}

		opened.tls = config
		opened.loops = append(opened.loops, files.Run)
		opened.Checks = append(opened.Checks, func() http.Check {
			return degradingCheck("tls", !files.Broken(),
				"the certificate files cannot be used; the previous certificate stays in use, "+
					"and the log has the error")
		})
	}

	if extraKeys != nil || o.requiresKey() {
		opened.access.Authenticator = authenticator
		opened.tenants = authenticator.Tenants
	}

	return opened, nil
}

// degradingCheck returns a check whose failure only degrades the service.
func degradingCheck(name string, ok bool, failureDetail string) http.Check {
	if ok {
		return http.Check{Name: name, OK: true}
	}
	return http.Check{Name: name, Detail: failureDetail, Degrades: true}
}

// unprotectedAddressError refuses an unprotected public address, and names the
// settings that would allow it.
func unprotectedAddressError(listen string) error {
	return errors.New("TXSVC_LISTEN: " + listen +
		` can be reached by others, and no keys are configured. Make a key, and serve with it:

  export TXSVC_API_KEYS_FILE=keys.yaml
  txsvc keys new --name my-client --scope submit --scope read

or serve everybody who can reach this address:

  export TXSVC_INSECURE=1`)
}
