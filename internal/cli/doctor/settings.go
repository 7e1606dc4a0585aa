package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// inboxRetention is the default of clients/inbox/inbox.sql.
const inboxRetention = 14 * 24 * time.Hour

// Settings has the service's own settings that are valid, but may be wrong for
// production.
type Settings struct {
	Retention time.Duration // 0: forever
	// Other hosts can send requests without a key, a token or a certificate.
	Unauthenticated bool
	// The peers on other hosts whose connections may lack TLS, or do not verify
	// the peer's certificate, such as "PostgreSQL".
	Unprotected []string
}

// Judge returns the findings for the checklist of docs/production.md.
func (s Settings) Judge() (findings []Finding) {
	add := func(severity Severity, found, why, do string) {
		findings = append(findings, Finding{Severity: severity, About: "settings", Found: found, Why: why, Do: do})
	}

	switch {
	case s.Retention == 0 || s.Retention > inboxRetention:
		add(Note, fmt.Sprintf("the service keeps messages for longer than an inbox remembers them by default, "+
			"which is 14 days (TXSVC_RETENTION=%s)", s.Retention),
			"if an operator resends an older message, consumers handle it again",
			"raise the retention of each inbox; see docs/consumers.md#old-rows")
	case s.Retention <= txn.RepairedSpan:
		add(Warning, fmt.Sprintf("the service forgets transactions soon (TXSVC_RETENTION=%s)", s.Retention),
			"it cannot resend a forgotten message after a broker's loss, and a late retry runs as a new transaction",
			"set TXSVC_RETENTION=168h, the default, or at least an hour")
	}

	if s.Unauthenticated {
		add(Note, "other hosts can call the service without a key (TXSVC_INSECURE)",
			"each caller may submit, read and operate",
			"set TXSVC_API_KEYS_FILE, unless only a proxy that authenticates callers can reach the service")
	}

	if len(s.Unprotected) > 0 {
		add(Note, "these connections cross the network without verified TLS: "+strings.Join(s.Unprotected, ", "),
			"others on the network can read payloads and API keys",
			"set sslmode=verify-full for PostgreSQL, TXSVC_ROCKETMQ_TLS_CA for RocketMQ, and TXSVC_TLS_CERT "+
				"for HTTP clients, unless the network encrypts them")
	}

	return findings
}
