package doctor

import (
	"fmt"
	"strings"
	"time"
)

// Database has the facts that PostgreSQL reports about itself and the service's role.
type Database struct {
	Version          string            // such as "18.1"
	VersionNumber    int               // the version as a number, such as 180001
	Settings         map[string]string // by their names in postgresql.conf
	Role             string
	Superuser        bool
	OwnsSchema       bool     // the role has the rights of the owner of the schema txsvc
	ConnectionLimit  int      // connections that the server lets the role have; 0: not known
	PoolSize         int      // connections that one replica may open
	MissingRights    []string // rights that the role lacks in the schema txsvc
	ClockAhead       time.Duration
	HidesWALPosition bool // the server refuses pg_current_wal_flush_lsn()
}

// oldestTestedVersion is the oldest PostgreSQL with which the service is tested.
const oldestTestedVersion = 14

// minConnections is the number of connections that a replica needs: two for the
// pool, one that listens, and one that confirms commits.
const minConnections = 4

// Judge returns the problems of the database, and a finding with its version.
func (d *Database) Judge() []Finding {
	const about = "database"
	findings := []Finding{{Severity: OK, About: about, Found: fmt.Sprintf("PostgreSQL %s, role %s", d.Version, d.Role)}}
	add := func(severity Severity, found, why, do string) {
		findings = append(findings, Finding{Severity: severity, About: about, Found: found, Why: why, Do: do})
	}

	if d.VersionNumber < oldestTestedVersion*10_000 {
		add(Warning, "PostgreSQL "+d.Version+" is older than 14", "the service is tested with 14 and newer",
			"upgrade PostgreSQL")
	}

	findings = append(findings, judgeNewPostgres(about, d)...)

	if d.VersionNumber == 180_000 || d.VersionNumber == 180_001 {
		add(Warning, "PostgreSQL "+d.Version+" can skip rows in an UPDATE, DELETE or FOR UPDATE with a join",
			"the service avoids such statements, but the SQL of your kinds may have them",
			"upgrade to PostgreSQL 18.2 or later")
	}

	if len(d.MissingRights) > 0 {
		add(Problem, fmt.Sprintf("the role %s lacks rights: %s", d.Role, strings.Join(d.MissingRights, ", ")),
			"requests fail, or messages are not delivered, as soon as the service needs one of them",
			"as an administrator: txsvc migrate grants --apply --owner OWNER --service "+d.Role)
	}

	switch {
	case d.Superuser:
		add(Note, fmt.Sprintf("the role %s is a superuser", d.Role),
			"a mistake in a kind's SQL can reach every table of the server",
			"create a service role with txsvc migrate grants, and connect with that role")
	case d.OwnsSchema:
		add(Note, fmt.Sprintf("the role %s owns the schema txsvc", d.Role),
			"a mistake in a kind's SQL can drop the service's tables, or add an API key",
			"create a service role with txsvc migrate grants, and connect with that role")
	}

	if d.Settings["fsync"] == "off" {
		add(Warning, "it does not wait for its disk (fsync=off)",
			"a crash of its host can lose committed rows whose messages are visible, or corrupt the database",
			"set fsync=on")
	}

	if d.Settings["full_page_writes"] == "off" {
		add(Warning, "it does not log whole pages (full_page_writes=off)",
			"a crash of its host can corrupt tables, unless the file system writes pages atomically",
			"set full_page_writes=on")
	}

	commit := d.Settings["synchronous_commit"]
	hasStandbys := d.Settings["synchronous_standby_names"] != ""
	if !hasStandbys {
		add(Note, "COMMIT waits for no standby (synchronous_standby_names is empty)",
			"a failover to an asynchronous standby can lose committed rows whose messages are visible",
			"nothing, if you never fail over or your provider replicates the storage; otherwise name a standby there")
	}
	if hasStandbys && (commit == "local" || commit == "remote_write") {
		add(Warning,
			fmt.Sprintf("COMMIT does not wait until standbys have written to their disks (synchronous_commit=%s)",
				commit),
			"a failover can lose committed rows whose messages are visible",
			"alter role "+d.Role+" set synchronous_commit = on")
	}

	if d.HidesWALPosition {
		add(Note, "it does not report how much of its write-ahead log is on disk (pg_current_wal_flush_lsn is refused)",
			"all promises hold, but the service makes a small write before it answers about a transaction that is "+
				"not delivered", "")
	}

	const raise = "raise the connection limit of the role or the database, or max_connections"
	switch {
	case d.ConnectionLimit == 0:
	case d.ConnectionLimit < minConnections:
		add(Problem,
			fmt.Sprintf("a replica needs %d connections, and the connection limit is %d",
				minConnections, d.ConnectionLimit),
			"requests get 503 while no connection is left for them", raise)
	case d.PoolSize > d.ConnectionLimit:
		add(Warning,
			fmt.Sprintf("one replica may open %d connections, but the server allows the role only %d "+
				"(connection limit, or max_connections)", d.PoolSize, d.ConnectionLimit),
			"under load, requests wait for a free connection, and other programs that share the limit may get none",
			raise+"; or lower pool_max_conns in TXSVC_DATABASE_URL (each replica opens pool_max_conns plus two)")
	case 2*d.PoolSize > d.ConnectionLimit:
		add(Note,
			fmt.Sprintf("two replicas may open %d connections, but the server allows the role only %d",
				2*d.PoolSize, d.ConnectionLimit),
			"production needs two replicas, so that one can stop",
			raise+"; or lower TXSVC_POOL_MAX_CONNS")
	}

	return append(findings, Clock(about, d.ClockAhead)...)
}

// Passive returns the finding for a database that a restore or a subscription fills.
func Passive(found string) Finding {
	return Finding{
		Severity: Problem,
		About:    "database",
		Found:    found,
		Why:      "replicas answer 503 and send nothing, because their writes would damage the database",
		Do:       "let the restore finish, or drop the subscription when you switch over; see docs/database.md",
	}
}

// Overdue returns the finding for a topic whose published messages are not
// being sent.
func Overdue(topic string) Finding {
	return Finding{
		Severity: Problem,
		About:    "topic:" + topic,
		Found:    "messages that were published in SQL, or scheduled messages that are due, have waited for more than a minute",
		Why: "these messages are sent only while a service runs that has the topic in its configuration, " +
			"and a queue is available",
		Do: "add the topic to topics in the configuration, and start the service; " +
			"if the topic is already listed, the service's /readyz or txsvc tx list --scheduled gives the reason",
	}
}

// Parked returns the finding for parked messages. found says how many there are.
func Parked(found string) Finding {
	return Finding{
		Severity: Problem,
		About:    "parked",
		Found:    found,
		Why:      "consumers do not see parked messages, and later ordered messages with the same shard keys wait",
		Do: "txsvc tx list --delivery pending lists them, and txsvc tx get ID has the reason; " +
			"remove the cause, and run txsvc tx redeliver ID",
	}
}

// Migration is one migration, and whether the database has it.
type Migration struct {
	File    string
	Applied bool
}

// Migrations judges whether all migrations are applied.
func Migrations(all []Migration) Finding {
	var missing []string
	for _, m := range all {
		if !m.Applied {
			missing = append(missing, m.File)
		}
	}

	if len(missing) == 0 {
		return Finding{Severity: OK, About: "migrations", Found: fmt.Sprintf("all %d are applied", len(all))}
	}

	found := fmt.Sprintf("%d of %d are missing: %s", len(missing), len(all), strings.Join(missing, ", "))
	if len(missing) == len(all) {
		found = "the service's tables are missing"
	}

	return Finding{
		Severity: Problem,
		About:    "migrations",
		Found:    found,
		Why:      "requests get 503 until the tables and columns of this version exist",
		Do: "run txsvc migrate up as the role that owns the tables; it tells you if replicas must stop first, " +
			"and is safe after a schema-only restore",
	}
}
