package sessions

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
)

// Pgpool-II can answer a read from a standby or from its cache, although the
// session's other statements reach the primary. Such an answer can miss the earlier
// messages of an ordered key, and nothing in the answer shows that. So the service
// asks Pgpool-II for its settings, and refuses those that allow such answers.

const (
	textBalanced = "Pgpool-II may send the service's reads to a standby, because load_balance_mode is on: " +
		"put txsvc:primary first in its app_name_redirect_preference_list, or connect to the primary directly"
	textCached = "Pgpool-II may answer the service's reads from its cache: " +
		"turn memory_cache_enabled off, or connect to the primary directly"

	// askForPgpool fails everywhere else. Its comment is for the reader of the server's log.
	askForPgpool = `/* txsvc looks for Pgpool-II; without it, this error is expected */ SHOW pool_version`
)

// redirectsToPrimary matches a list whose first rule sends all reads of the service
// to the primary. Pgpool-II uses the first rule that matches.
var redirectsToPrimary = regexp.MustCompile(`^\s*\^?txsvc\$?:primary(\(1(\.0*)?\))?\s*(,|$)`)

// isRelayed reports whether a program stands between the connection and the server,
// which sees the client at clientPort. A Unix socket has no port to compare.
func isRelayed(conn *pgconn.PgConn, clientPort string) bool {
	local, isTCP := conn.Conn().LocalAddr().(*net.TCPAddr)
	return !isTCP || strconv.Itoa(local.Port) != clientPort
}

// refuseStaleReads returns an error if Pgpool-II may answer the connection's reads
// with old data. Each other relay is asked only once, because the question leaves an
// error in the server's log. clientHost is the address at which the server sees it.
func (f *filter) refuseStaleReads(ctx context.Context, conn *pgconn.PgConn, clientHost string) error {
	relay := conn.Conn().RemoteAddr().String() + " " + clientHost
	if _, isKnown := f.otherRelays.Load(relay); isKnown {
		return nil
	}

	_, err := conn.Exec(ctx, askForPgpool).ReadAll()
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "42704" { // no such setting
		f.otherRelays.Store(relay, true)
		return nil
	}
	if err != nil {
		return fmt.Errorf("looking for Pgpool-II: %w", err)
	}

	settings, err := pgpoolSettings(ctx, conn)
	switch {
	case err != nil:
		return fmt.Errorf("reading the settings of Pgpool-II: %w", err)
	case settings["memory_cache_enabled"] != "off":
		return txn.DatabaseUnavailable(nil, "%s", textCached)
	case settings["load_balance_mode"] != "off" &&
		!redirectsToPrimary.MatchString(settings["app_name_redirect_preference_list"]):
		return txn.DatabaseUnavailable(nil, "%s", textBalanced)
	default:
		return nil
	}
}

// pgpoolSettings returns the settings of Pgpool-II by their names.
func pgpoolSettings(ctx context.Context, conn *pgconn.PgConn) (map[string]string, error) {
	results, err := conn.Exec(ctx, `PGPOOL SHOW ALL`).ReadAll()

	settings := make(map[string]string)
	for _, result := range results {
		for _, row := range result.Rows {
			settings[string(row[0])] = string(row[1])
		}
	}

	return settings, err
}
