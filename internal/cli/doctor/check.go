package doctor

import (
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// Check is one check of /readyz.
type Check struct {
	Name     string // such as "topic:orders"
	OK       bool
	Degrades bool // most requests succeed even if the check fails
	Detail   string
}

// advice says why a failed check matters and how to fix it. The key is the
// check's name up to the colon, or a special case of adviceKey.
var advice = map[string]struct{ why, do string }{
	"database": {
		why: "every request needs the database, and gets 503 until it works",
		do:  "start PostgreSQL, or correct TXSVC_DATABASE_URL",
	},
	"connections": {
		why: "a replica that gets no connection answers 503",
		do:  "raise the connection limit, or lower pool_max_conns in TXSVC_DATABASE_URL",
	},
	"commits": {
		why: "the service cannot tell whether a transaction is durable, so GET and repeated requests are answered " +
			"\"unknown\"",
		do: "give the service's role its rights with txsvc migrate grants; the log of PostgreSQL has the error",
	},
	"standbys": {
		why: "COMMIT waits for a standby, so requests are answered \"unknown\"",
		do:  "start the standby, or take it out of synchronous_standby_names",
	},
	"nameserver": {
		why: "the service learns of brokers and queues from the name servers",
		do:  "start the name servers, and list all of them in TXSVC_NAMESERVERS",
	},
	"broker": {
		why: "no message can be sent to this broker's queues, and committed messages wait until the broker works again",
		do: "start the broker, read its log, and check that its address (brokerIP1) can be reached from here; " +
			`for the broker of Compose, /etc/hosts may need the line "127.0.0.1 broker.localhost"`,
	},
	"rights": {
		why: "without these rights, messages are refused, or recovery after a crash takes longer and may " +
			"double a message",
		do: "grant the rights; docs/operations.md has the commands under \"Rights at brokers\"",
	},
	"topic": {
		why: "some or all requests for this topic are refused",
		do: "start the topic's brokers if they are down (behind a proxy, " +
			"see docs/managed.md); " +
			"if its queues have changed, run txsvc route accept {name}",
	},
	"missing topic": {
		why: "requests for this topic are refused, or their messages wait",
		do:  "run txsvc topics create {name} (behind a proxy, see docs/managed.md)",
	},
	"unknown topic": {
		why: "name servers forget the topics of a broker that is down; requests are refused, or their messages wait",
		do: "start the broker, and run this command again; if the brokers behind a proxy run, " +
			"see docs/managed.md",
	},
	"api_keys_file": {
		why: "new and revoked keys have no effect",
		do:  "correct the file; txsvc keys list says which line is wrong",
	},
	"api_keys_database": {
		why: "requests with keys from the database are refused",
		do:  "check that the database answers, and run txsvc keys list --database",
	},
	"jwks": {
		why: "requests with tokens are refused when the known keys change",
		do:  "check TXSVC_JWKS_URL, and that it can be reached from here",
	},
	"tls": {
		why: "clients are shown an old certificate",
		do:  "correct the files of TXSVC_TLS_CERT and TXSVC_TLS_KEY",
	},
}

// Judge returns the finding of a check.
func (c Check) Judge() Finding {
	f := Finding{Severity: OK, About: c.Name, Found: c.Detail}
	if f.Found == "" {
		f.Found = "works"
	}
	if c.OK {
		return f
	}

	f.Severity = Problem
	if c.Degrades {
		f.Severity = Warning
	}

	category, name, _ := strings.Cut(c.Name, ":")
	key := adviceKey(category, c.Detail)
	f.Why = advice[key].why
	f.Do = strings.ReplaceAll(advice[key].do, "{name}", name)

	return f
}

// adviceKey returns the entry of advice for a failed check.
func adviceKey(category, detail string) string {
	switch {
	case category == "database" && strings.Contains(detail, "no connection left"):
		return "connections"
	case category == "topic" && strings.Contains(detail, txn.UnknownTopicPrefix):
		return "unknown topic"
	case category == "topic" && strings.Contains(detail, "does not exist"):
		return "missing topic"
	default:
		return category
	}
}
