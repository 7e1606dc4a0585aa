package doctor

import "strings"

// Check is one check of /readyz.
type Check struct {
	Name     string // such as "topic:orders"
	OK       bool
	Degrades bool // most requests succeed even if the check fails
	Detail   string
}

// advice says why a failed check matters and how to fix it. The key is the check's name up to the colon.
var advice = map[string]struct{ why, do string }{
	"database": {
		"every request needs the database, and gets 503 until it works",
		"start PostgreSQL, or correct TXSVC_DATABASE_URL",
	},
	"connections": {
		"a replica that gets no connection answers 503",
		"raise the connection limit, or lower pool_max_conns in TXSVC_DATABASE_URL",
	},
	"commits": {
		"the service cannot tell whether a transaction is durable, so GET and repeated requests are answered \"unknown\"",
		"give the service's role its rights with txsvc migrate grants; the log of PostgreSQL has the error",
	},
	"standbys": {
		"COMMIT waits for a standby, so requests are answered \"unknown\"",
		"start the standby, or take it out of synchronous_standby_names",
	},
	"nameserver": {
		"the service learns of brokers and queues from the name servers",
		"start the name servers, and list all of them in TXSVC_NAMESERVERS",
	},
	"broker": {
		"no message can be sent to this broker's queues, and committed messages wait until the broker works again",
		"start the broker, read its log, and check that its address (brokerIP1) can be reached from here",
	},
	"rights": {
		"without these rights, messages are refused, or recovery after a crash takes longer and may double a message",
		"grant the rights; docs/operations.md has the commands under \"Rights at brokers\"",
	},
	"topic": {
		"some or all requests for this topic are refused",
		"if the topic is missing, run txsvc topics create {name} (behind a proxy, see docs/deploy.md#behind-a-rocketmq-proxy); if its queues have changed, run txsvc route accept {name}",
	},
	"api_keys_file":     {"new and revoked keys have no effect", "correct the file; txsvc keys list says which line is wrong"},
	"api_keys_database": {"requests with keys from the database are refused", "check that the database answers, and run txsvc keys list --database"},
	"jwks":              {"requests with tokens are refused when the known keys change", "check TXSVC_JWKS_URL, and that it can be reached from here"},
	"tls":               {"clients are shown an old certificate", "correct the files of TXSVC_TLS_CERT and TXSVC_TLS_KEY"},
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
	sort, name, _ := strings.Cut(c.Name, ":")
	if sort == "database" && strings.Contains(c.Detail, "no connection left") {
		sort = "connections"
	}
	f.Why, f.Do = advice[sort].why, strings.ReplaceAll(advice[sort].do, "{name}", name)
	return f
}
