package permit

import (
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// Access says which requests the API accepts. The zero value accepts every
// request, though the TLS server may still demand a client certificate.
type Access struct {
	Authenticator Authenticator // checks keys; nil: the API has none
	// Anonymous: a request without a key may do everything. A request with a
	// wrong key is still refused.
	Anonymous bool
	// MetricsKey: /metrics needs a key with the scope read.
	MetricsKey bool
	// DocumentKey: /openapi.yaml needs a key with the scope read even for the
	// general API.
	DocumentKey bool
	// Tenants remembers tenants whose keys are gone; nil if Authenticator knows
	// all tenants that ever were.
	Tenants Tenants
}

// Tenants remembers whether a key with a tenant ever existed; apikeys.Tenants
// implements it.
type Tenants interface {
	// Ever reports whether there ever was a tenant. It returns known = false as
	// long as it could not find out.
	Ever() (ever, known bool)
}

// Authenticator checks keys and tokens; access.Authenticator implements it.
type Authenticator interface {
	// Authenticate returns the principal of a key or a token. Errors are an
	// access.Refusal or access.ErrUnavailable.
	Authenticate(ctx context.Context, credential string) (*access.Principal, error)
	// Tenanted reports whether a principal may have a tenant.
	Tenanted() bool
}

// maxCredentialLength is the length of the longest key or token that the API checks,
// in bytes.
const maxCredentialLength = 8 << 10

// Identify returns the sender of the request, or nil where everybody may do
// everything. Errors are a *reply.Challenge or a *txn.Error.
func (a *Access) Identify(r *http.Request) (*access.Principal, error) {
	if a.Authenticator == nil {
		return Certified(r), nil
	}

	values := r.Header["Authorization"]
	if len(values) == 0 && a.Anonymous {
		return nil, nil //nolint:nilnil // a nil principal may do everything
	}

	credential, err := parseBearer(values)
	if err != nil {
		return nil, err
	}

	p, err := a.Authenticator.Authenticate(r.Context(), credential)
	if refused, ok := errors.AsType[access.Refusal](err); ok {
		return nil, invalidToken(string(refused))
	}
	if err != nil {
		return nil, &txn.Error{
			Code: txn.CodeKeysUnavailable,
			Detail: "this instance has not been able to read its keys since it started, " +
				"so it cannot check any key",
			RetryAfter: txn.RetryAfter,
			Cause:      err,
		}
	}

	return p, nil
}

// parseBearer returns the key or token of the header Authorization (RFC 6750,
// section 2.1).
func parseBearer(values []string) (string, error) {
	if len(values) == 0 {
		return "", errNoKey
	}
	if len(values) > 1 {
		return "", invalidToken("the header Authorization is given more than once")
	}

	scheme, credential, _ := strings.Cut(values[0], " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return "", errNoKey
	}

	credential = strings.Trim(credential, " ")
	switch {
	case credential == "":
		return "", invalidToken("the header Authorization has no key after Bearer")
	case len(credential) > maxCredentialLength:
		return "", invalidToken("the header Authorization is too long")
	case strings.IndexFunc(credential, func(c rune) bool { return !isToken68(c) }) >= 0:
		return "", invalidToken("the header Authorization has characters that no key has")
	}

	return credential, nil
}

func isToken68(c rune) bool {
	isLetter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
	isDigit := c >= '0' && c <= '9'

	return isLetter || isDigit || strings.ContainsRune("-._~+/=", c)
}

// Certified returns the principal that the client's certificate names, or nil
// if there is no certificate. The server has already verified it.
func Certified(r *http.Request) *access.Principal {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return nil
	}
	return &access.Principal{Name: subjectName(r.TLS.PeerCertificates[0]), Scopes: access.Scopes()}
}

// subjectName returns the name that people use for a certificate: its common name,
// or its first alternative name, or its whole subject.
func subjectName(c *x509.Certificate) string {
	switch {
	case c.Subject.CommonName != "":
		return c.Subject.CommonName
	case len(c.DNSNames) > 0:
		return c.DNSNames[0]
	case len(c.URIs) > 0:
		return c.URIs[0].String()
	default:
		return c.Subject.String()
	}
}

const realm = `Bearer realm="txsvc"`

var errNoKey = &reply.Challenge{
	Cause:  txn.Errorf(txn.CodeUnauthenticated, "a key is needed: Authorization: Bearer txsvc_…"),
	Header: realm,
}

// invalidToken refuses a credential. The detail becomes part of a header, so it
// must be a fixed text without quotes.
func invalidToken(detail string) error {
	return &reply.Challenge{
		Cause:  txn.Errorf(txn.CodeUnauthenticated, "%s", detail),
		Header: realm + `, error="invalid_token", error_description="` + detail + `"`,
	}
}

// MissingScope returns the error for a key that lacks the scope.
func MissingScope(scope access.Scope) error {
	return &reply.Challenge{
		Cause:  txn.Errorf(txn.CodeForbidden, "the key does not have the scope %s", scope),
		Header: realm + `, error="insufficient_scope", scope="` + string(scope) + `"`,
	}
}
