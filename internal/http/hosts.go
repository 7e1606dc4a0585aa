package http

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/txn"
)

// Hosts are the host names that requests may use. They protect against DNS
// rebinding: a page in somebody's browser can make its own host name point to
// this machine, and then has the same origin as the service. The browser still
// sends that name in the header Host. IP addresses and localhost cannot be
// redirected in this way. The zero value allows every name.
type Hosts struct {
	// Names are allowed in addition to localhost and IP addresses. A name is
	// host, for any port, or host:port. "*" allows every name.
	Names []string
	// Loopback: the service listens on this machine only, so other IP addresses
	// are refused.
	Loopback bool
}

// allowHosts answers 403 to requests for other host names, and to requests from
// pages of other origins. If a client certificate is enough to be accepted, it
// always refuses pages of other origins, because browsers send certificates
// without being asked.
func (g *guard) allowHosts(next http.Handler) http.Handler {
	unconfigured := !g.Hosts.Loopback && len(g.Hosts.Names) == 0
	allowsAll := unconfigured || slices.Contains(g.Hosts.Names, "*")
	if allowsAll && g.Access.Authenticator != nil {
		return next
	}

	return g.answer(func(w http.ResponseWriter, r *http.Request) error {
		if allowsAll && permit.Certified(r) == nil {
			next.ServeHTTP(w, r)
			return nil
		}

		if !allowsAll && r.Host != "" && !g.Hosts.allows(r.Host) { // only HTTP/1.0 has no Host, and no browser uses it
			return txn.Errorf(txn.CodeForbidden, "the header Host does not name this service; "+
				"add names other than localhost and IP addresses to TXSVC_ALLOWED_HOSTS")
		}

		for _, origin := range r.Header["Origin"] {
			if !g.Hosts.allowsOrigin(origin, r.Host) && !slices.Contains(g.CORS, origin) {
				return txn.Errorf(txn.CodeForbidden,
					"the header Origin names a different origin; add allowed origins to TXSVC_CORS_ORIGINS, "+
						"and other names of this service to TXSVC_ALLOWED_HOSTS")
			}
		}

		next.ServeHTTP(w, r)
		return nil
	})
}

// allows reports whether a value of the header Host is a name of the service.
func (h *Hosts) allows(host string) bool {
	name := hostName(host)

	if ip, err := netip.ParseAddr(name); err == nil {
		return !h.Loopback || ip.IsLoopback()
	}

	return strings.EqualFold(name, "localhost") || h.isConfigured(name, host)
}

// hostName returns a value of the header Host without its port and brackets.
func hostName(host string) string {
	if strings.Contains(host, ":") {
		if name, _, err := net.SplitHostPort(host); err == nil {
			return name
		}
	}
	return strings.Trim(host, "[]")
}

// allowsOrigin reports whether pages of the origin may send requests: the
// service's own pages, and pages of the configured names.
func (h *Hosts) allowsOrigin(origin, host string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" { // also "null", for a page without an origin
		return false
	}

	return strings.EqualFold(u.Host, host) || h.isConfigured(u.Hostname(), u.Host)
}

// isConfigured reports whether a name is configured, with or without its port.
func (h *Hosts) isConfigured(name, withPort string) bool {
	return slices.ContainsFunc(h.Names, func(allowed string) bool {
		return strings.EqualFold(allowed, name) || strings.EqualFold(allowed, withPort)
	})
}
