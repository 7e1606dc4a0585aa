package api

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/txsvc/txsvc/test/harness/ca"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// onLoopback returns the loopback address of a service that listens on all addresses.
func onLoopback(s *servicetest.Service) string {
	return "127.0.0.1" + s.URL[strings.LastIndex(s.URL, ":"):]
}

// TestCertificatesOfClients: if clients need a certificate, the service may
// listen on any address without keys, and knows the sender of each request. If
// there are keys, clients need both.
func TestCertificatesOfClients(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	issuer := ca.New(t)
	pair := issuer.Issue(t, "service", "127.0.0.1")
	shop := issuer.Issue(t, "shop")
	dir := e2e.WriteFiles(t, map[string][]byte{"cert": pair.Cert, "key": pair.Key, "ca": issuer.PEM})
	settings := []string{
		"TXSVC_LISTEN=0.0.0.0:0", "TXSVC_TLS_CERT=" + dir + "/cert",
		"TXSVC_TLS_KEY=" + dir + "/key", "TXSVC_TLS_CLIENT_CA=" + dir + "/ca",
		"TXSVC_LOG_LEVEL=debug",
	}

	client := &http.Client{
		Timeout: 30 * time.Second,
		Transport: &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{
			RootCAs: issuer.Pool(), Certificates: []tls.Certificate{shop.Certificate(t)},
		}},
	}

	s := e.Start(settings...)
	url := "https://" + onLoopback(s)
	if _, err := (&http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.Pool()}},
	}).Get(url + "/healthz"); err == nil {
		t.Error("a client without a certificate was answered")
	}

	response, err := client.Post(url+"/v1/orders", "application/json",
		strings.NewReader(servicetest.Order("o-1", "acme")))
	if err != nil {
		t.Fatal(err)
	}
	if a, err := servicetest.ReadAnswer(response); err != nil || a.HTTPStatus != http.StatusCreated ||
		response.ProtoMajor != 2 {
		t.Errorf("got %s %d %s (%v), want 201 over HTTP/2", response.Proto, a.HTTPStatus, a.Raw, err)
	}

	// Browsers send certificates without being asked, so pages of other origins
	// are refused.
	for origin, want := range map[string]int{
		"https://" + onLoopback(s): http.StatusCreated,
		"https://other.example":    http.StatusForbidden,
		"null":                     http.StatusForbidden,
	} {
		request, err := http.NewRequest(http.MethodPost, url+"/v1/orders",
			strings.NewReader(servicetest.Order("", "acme")))
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Origin", origin)
		response, err = client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("a page of %s: got %d, want %d", origin, response.StatusCode, want)
		}
	}

	s.AwaitLog(`"principal":"shop"`, 1)
	s.Stop()

	file := filepath.Join(dir, "keys.yaml")
	key := servicetest.NewKey(t, file, "till", "--scope", "read")
	s = e.Start(append(settings, "TXSVC_API_KEYS_FILE="+file)...)
	url = "https://" + onLoopback(s)

	for given, want := range map[string]int{"": http.StatusUnauthorized, key: http.StatusOK} {
		request, err := http.NewRequest(http.MethodGet, url+"/v1/transactions/o-1", nil)
		if err != nil {
			t.Fatal(err)
		}
		if given != "" {
			request.Header.Set("Authorization", "Bearer "+given)
		}

		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("with a certificate and a key of %d characters: got %d, want %d",
				len(given), response.StatusCode, want)
		}
	}

	if strings.Contains(s.Log.String(), "not encrypted") {
		t.Error("the log warns of connections that are encrypted")
	}
}

// TestTokensOfAnIssuer: the service accepts tokens of an issuer whose keys it
// gets over HTTPS. It still accepts keys from a file, and it accepts tokens
// while the issuer is away.
func TestTokensOfAnIssuer(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	authority := ca.New(t)
	issuer := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{
			Keys: []jose.JSONWebKey{{Key: private.Public(), KeyID: "k", Use: "sig"}},
		})
	}))
	issuer.TLS = &tls.Config{Certificates: []tls.Certificate{authority.Issue(t, "issuer", "127.0.0.1").Certificate(t)}}
	issuer.StartTLS()
	defer issuer.Close()

	dir := e2e.WriteFiles(t, map[string][]byte{"ca": authority.PEM})
	file := filepath.Join(dir, "keys.yaml")
	key := servicetest.NewKey(t, file, "till", "--scope", "read")
	s := e.Start("TXSVC_JWKS_URL="+issuer.URL+"/keys", "TXSVC_JWT_ISSUER=https://login",
		"TXSVC_JWT_AUDIENCE=txsvc", "SSL_CERT_FILE="+dir+"/ca", "TXSVC_API_KEYS_FILE="+file,
		"TXSVC_LOG_LEVEL=debug").Ready()

	token := func(claims string) string {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: private},
			(&jose.SignerOptions{}).WithHeader("kid", "k"))
		if err != nil {
			t.Fatal(err)
		}
		signed, err := signer.Sign(fmt.Appendf(nil, `{"iss":"https://login","aud":"txsvc","sub":"web","exp":%d,%s}`,
			time.Now().Add(time.Hour).Unix(), claims))
		if err != nil {
			t.Fatal(err)
		}
		text, err := signed.CompactSerialize()
		if err != nil {
			t.Fatal(err)
		}
		return text
	}

	reader := token(`"scope":"openid read"`)
	nobody := token(`"scope":"openid"`)
	for name, tc := range map[string]struct {
		token string
		want  int
	}{
		"a reader":     {reader, 200},
		"no scope":     {nobody, 403},
		"a key":        {key, 200},
		"no token":     {"", 401},
		"a broken one": {reader + "x", 401},
	} {
		if got := e2e.StatusWith(s, tc.token, "/v1/kinds"); got != tc.want {
			t.Errorf("%s: got %d, want %d", name, got, tc.want)
		}
	}

	issuer.Close()
	if got := e2e.StatusWith(s, token(`"scp":["read"]`), "/v1/kinds"); got != http.StatusOK {
		t.Errorf("while the issuer is away: got %d, want 200 with the key that is known", got)
	}

	for _, secret := range []string{reader, nobody, key, strings.SplitN(reader, ".", 3)[2]} {
		if strings.Contains(s.Log.String(), secret) {
			t.Error("the log has a token or a key")
		}
	}
	s.AwaitLog(`"principal":"web"`, 1)
}
