package token

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/redact"
)

const (
	refreshInterval = 5 * time.Minute // a key that the issuer has withdrawn stays valid for up to this time
	// The pause after a failed fetch, and before an unknown key may cause
	// another fetch.
	retryInterval = 10 * time.Second
	fetchTimeout  = 5 * time.Second
	maxKeySetSize = 1 << 20 // bytes
	minRSABits    = 2048    // bits
)

// Config says which tokens are valid.
type Config struct {
	URL      string // where the issuer publishes its JSON Web Key Set; https, except on loopback
	Issuer   string // the required value of the claim iss
	Audience string // the required value of the claim aud
	// Client fetches the keys. If it is nil, a client with the system's
	// certificates does.
	Client *http.Client
}

// Validate returns the first mistake in the configuration, or nil.
func (c Config) Validate() error {
	u, err := url.Parse(c.URL)
	switch {
	case err != nil || u.Host == "":
		return errors.New("the URL of the keys is not a URL with a host")
	case u.User != nil:
		return errors.New("the URL of the keys must not have a user or password")
	case !isSecure(u):
		return errors.New("the URL of the keys must begin with https://, except on loopback, " +
			"because an attacker who alters the answer could forge tokens")
	case c.Issuer == "" || c.Audience == "":
		return errors.New("issuer and audience are required; without them, " +
			"the service would accept tokens from other issuers and for other services")
	}

	return nil
}

// isSecure reports whether the connection is safe from changes on the way: it
// uses https or stays on this machine.
func isSecure(u *url.URL) bool {
	if u.Scheme == "https" {
		return true
	}

	ip := net.ParseIP(u.Hostname())
	isLoopback := u.Hostname() == "localhost" || ip != nil && ip.IsLoopback()

	return u.Scheme == "http" && isLoopback
}

// Verifier checks tokens. It is safe for concurrent use. Verify takes no lock
// unless the token names an unknown key.
//
// go-jose reads each key. The Verifier fetches the set itself, because the
// libraries for that fail this package's tests. jwkset refuses a whole set for one
// malformed key, and all but the first of concurrent tokens with a new key. go-oidc
// keeps a withdrawn key, and fetches the set for each invented key id.
type Verifier struct {
	config  Config
	client  http.Client
	log     *slog.Logger
	keys    atomic.Pointer[[]jose.JSONWebKey] // nil: not fetched yet
	failing atomic.Bool
	cache   atomic.Pointer[tokenCache] // tokens that were checked with these keys

	mu        sync.Mutex
	lastFetch time.Time // when the last fetch began
}

// New returns a Verifier. It accepts no token until it has fetched the issuer's keys.
func New(config Config, log *slog.Logger) (*Verifier, error) {
	if err := config.Validate(); err != nil {
		return nil, err
	}

	v := &Verifier{config: config, log: log}
	v.cache.Store(new(tokenCache))
	if config.Client != nil {
		v.client = *config.Client
	}

	v.client.Timeout = fetchTimeout
	v.client.CheckRedirect = func(r *http.Request, via []*http.Request) error {
		if !isSecure(r.URL) || len(via) > 3 {
			return errors.New("the URL of the keys redirects too often, or to one without https")
		}
		return nil
	}

	return v, nil
}

// Run fetches the keys periodically until ctx is done.
func (v *Verifier) Run(ctx context.Context) {
	for {
		next := refreshInterval
		if v.Failing() {
			next = retryInterval
		}

		if !pause.For(ctx, pause.Jitter(next)) {
			return
		}

		v.Fetch(ctx)
	}
}

// Fetch downloads the issuer's public keys. A failure is logged, and makes
// [Verifier.Failing] return true.
func (v *Verifier) Fetch(ctx context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.fetch(ctx)
}

// Failing reports whether the last attempt to fetch the keys failed. Keys of an
// earlier fetch stay in use.
func (v *Verifier) Failing() bool { return v.failing.Load() || v.keys.Load() == nil }

// key returns the public key that the header names. An unknown key may be new,
// so it causes a fetch, but at most once per retryInterval: anybody can send
// tokens with invented key ids.
func (v *Verifier) key(ctx context.Context, header jose.Header) (any, error) {
	keys := v.keys.Load()
	if keys == nil {
		return nil, access.ErrUnavailable
	}

	if key, err := findKey(*keys, header); err == nil {
		return key, nil
	}

	v.mu.Lock()
	if time.Since(v.lastFetch) > retryInterval {
		v.fetch(context.WithoutCancel(ctx))
	}
	v.mu.Unlock()

	return findKey(*v.keys.Load(), header)
}

// findKey returns the key that the header names, or the reason why it cannot. If
// the header names none, the issuer must have only one key.
func findKey(keys []jose.JSONWebKey, header jose.Header) (any, error) {
	refused := refusedUnknownKey
	if header.KeyID == "" && len(keys) > 1 {
		refused = refusedNoKeyID
	}

	for i := range keys {
		k := &keys[i]
		hasID := header.KeyID != "" && k.KeyID == header.KeyID
		isOnlyKey := header.KeyID == "" && len(keys) == 1
		if !hasID && !isOnlyKey {
			continue
		}

		if supportsAlgorithm(k, header.Algorithm) {
			return verificationKey(k.Key), nil
		}
		refused = refusedKeyAlgorithm
	}

	return nil, refused
}

// fetch replaces the keys. If it fails, the old keys stay in use. The caller
// holds v.mu.
func (v *Verifier) fetch(ctx context.Context) {
	v.lastFetch = time.Now()

	keys, err := v.download(ctx)
	switch {
	case err == nil:
		v.keys.Store(&keys)
		v.cache.Store(new(tokenCache))
		if v.failing.Swap(false) {
			v.log.InfoContext(ctx, "fetching the token issuer's keys works again", "issuer", v.config.Issuer)
		}
	case ctx.Err() == nil && !v.failing.Swap(true):
		v.log.WarnContext(ctx, "failed to fetch the token issuer's keys; keeping the known keys and retrying",
			"issuer", v.config.Issuer, "error", redact.Queries(err))
	}
}

func (v *Verifier) download(ctx context.Context) ([]jose.JSONWebKey, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, v.config.URL, http.NoBody)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "application/jwk-set+json, application/json")

	response, err := v.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the answer is %s", response.Status)
	}

	text, err := io.ReadAll(io.LimitReader(response.Body, maxKeySetSize+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxKeySetSize {
		return nil, fmt.Errorf("the answer is larger than %d bytes", maxKeySetSize)
	}

	return parseKeys(text)
}

// parseKeys returns the keys that can check signatures, and skips all others.
func parseKeys(text []byte) ([]jose.JSONWebKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, errors.New("the answer is not a JSON Web Key Set")
	}

	var keys []jose.JSONWebKey
	for _, raw := range set.Keys {
		var k jose.JSONWebKey
		if err := json.Unmarshal(raw, &k); err == nil && isUsable(&k) {
			keys = append(keys, k)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("the answer has no public key for signatures")
	}

	return keys, nil
}

func isUsable(k *jose.JSONWebKey) bool {
	if k.Use != "" && k.Use != "sig" {
		return false
	}

	switch key := k.Key.(type) {
	case *rsa.PublicKey:
		return key.N.BitLen() >= minRSABits
	case *ecdsa.PublicKey, ed25519.PublicKey:
		return true
	default:
		return false
	}
}
