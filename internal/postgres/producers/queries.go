package producers

// Delivery is the value of the column delivery in tracked rows.
const Delivery = "tracked"

// NotVisible is an SQL condition on a tracked row t and its process p: the message is not known to be visible, because the row is
// not before the watermark, or is an exception. The first comparison finds the rows by an index. A release without exceptions
// makes only that comparison, and leaves passed_before NULL.
const NotVisible = `t.created_at >= p.visible_before AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))`

// IsVisible is an SQL expression on a tracked row t: its message is visible. An unknown process has left no invisible
// messages.
const IsVisible = `NOT EXISTS (SELECT FROM txsvc.producers p WHERE p.prefix = left(t.uniq_key, 20) AND ` + NotVisible + `)`

// Unsettled is the part after FROM of an SQL query. It finds all tracked rows t whose messages are not known to be visible.
// OFFSET 0 makes PostgreSQL join process by process; any other order would read the whole table.
const Unsettled = `txsvc.producers p, LATERAL (
			SELECT t.id, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.uniq_key, t.created_at, t.decided_at, t.tenant, t.abandoned FROM txsvc.transactions t
			WHERE ` + NotVisible + ` AND t.created_at < p.ceiling AND left(t.uniq_key, 20) = p.prefix AND t.delivery = '` + Delivery + `' OFFSET 0) AS t
			WHERE p.visible_before < p.ceiling`

// Times is an SQL expression on a tracked row t: the entry of txsvc.visible that says when its message became visible; see
// VisibleAt. A former exception has its own entry, because the entry for the rows around it was written too early.
const Times = `coalesce((SELECT v.times FROM txsvc.visible v WHERE v.producer = left(t.uniq_key, 20) || '` + late + `' AND v.before = t.created_at),
		(SELECT v.times FROM txsvc.visible v WHERE v.producer = left(t.uniq_key, 20) AND v.before > t.created_at ORDER BY v.before LIMIT 1))`

// late is appended to the prefix of a process in those entries of txsvc.visible that belong to former exceptions.
const late = "+"

const (
	// register writes the first watermark of a process, or the first one after watermarks were lost. It never lowers a value,
	// because the database may execute a write that timed out after later ones.
	register = `INSERT INTO txsvc.producers (prefix, format, visible_before, settled_before, ceiling, passed_before, exceptions) VALUES ($1, 2, $2, $3, $4, $5, $6)
		ON CONFLICT (prefix) DO UPDATE SET format = 2, seen_at = clock_timestamp(), visible_before = greatest(producers.visible_before, $2),
			settled_before = greatest(producers.settled_before, $3), ceiling = greatest(producers.ceiling, $4),
			passed_before = CASE WHEN producers.ceiling > $4 THEN producers.passed_before ELSE $5 END,
			exceptions = CASE WHEN producers.ceiling > $4 THEN producers.exceptions ELSE $6 END` + allTrack

	// flush writes the next watermark if one of the earlier ones is in the database. The ceilings tell them apart, because
	// the watermark itself does not move while an attempt holds it back.
	flush = `UPDATE txsvc.producers SET seen_at = clock_timestamp(), visible_before = $2, settled_before = $3, ceiling = $4, passed_before = $5, exceptions = $6
		WHERE prefix = $1 AND ceiling = ANY ($7)` + allTrack

	// allTrack returns whether all processes on this database understand tracked rows. Processes that do not (format < 2)
	// register every ten minutes, so they count as gone after eleven.
	allTrack = ` RETURNING NOT EXISTS (SELECT FROM txsvc.producers WHERE format < 2 AND seen_at > clock_timestamp() - interval '11 minutes')`

	last = `SELECT visible_before FROM txsvc.producers WHERE prefix = $1`

	// handOverSince is handOver for up to 5,000 tracked rows of the process $1 that began in [$3, $4).
	handOverSince = makePending + `id IN (SELECT id FROM txsvc.transactions
			WHERE created_at >= $3 AND created_at < $4 AND delivery = 'tracked' AND left(uniq_key, 20) = $1 LIMIT 5000 FOR UPDATE)`

	logVisible = `INSERT INTO txsvc.visible (producer, before, times) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING`

	logLate = `INSERT INTO txsvc.visible (producer, before, times) SELECT $1 || '` + late + `', began, times
		FROM unnest($2::timestamptz[], $3::bytea[]) AS l (began, times) ON CONFLICT DO NOTHING`

	// makePending makes tracked rows explicitly pending. attempts = 1 tells the next lease holder to find out what was already
	// sent. The lease ($2) counts from the decision, or from now if the database's clock was set back to before the decision.
	makePending = `UPDATE txsvc.transactions SET delivery = 'pending', attempts = 1, lease_until = least(decided_at, clock_timestamp()) + $2::interval
		WHERE delivery = '` + Delivery + `' AND `

	handOver = makePending + `id = ANY ($1)`

	// forget keeps processes whose rows still have to be adopted, because without the process these rows would count as
	// visible.
	forget = `DELETE FROM txsvc.producers p WHERE seen_at < clock_timestamp() - $2::interval AND prefix <> $1
		AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE ` + NotVisible + ` AND t.created_at < p.ceiling
			AND t.delivery = 'tracked' AND left(t.uniq_key, 20) = p.prefix)`

	ownHalf = `SELECT EXISTS (SELECT FROM txsvc.producers WHERE prefix = $1)
		OR EXISTS (SELECT FROM txsvc.transactions WHERE id = $2 AND (uniq_key = $3 OR $3 = ANY (fenced)))`

	// underWay returns whether a living process may still work on an attempt that began at the given time or before.
	underWay = `SELECT EXISTS (SELECT FROM txsvc.producers
		WHERE prefix = $1 AND settled_before <= $2 AND seen_at > clock_timestamp() - $3::interval)`

	// silent finds processes that have written no watermark for the length of a lease ($1), and may have left rows to adopt.
	silent = `SELECT prefix FROM txsvc.producers WHERE visible_before < ceiling AND seen_at < clock_timestamp() - $1::interval`

	// rest returns what a process may have left: the rows from the watermark to the ceiling, and its exceptions. It is a
	// separate query, because PostgreSQL assumes a third of the table for a range whose bounds it does not know.
	rest = `SELECT coalesce(passed_before, visible_before), ceiling, exceptions FROM txsvc.producers WHERE prefix = $1 AND visible_before < ceiling`

	// adopt is handOver for the rows that a dead process has left. It skips locked rows, and rows whose first lease may still
	// last; a later call takes them.
	adopt = makePending + `id IN (SELECT id FROM txsvc.transactions t WHERE `
	left  = ` AND delivery = 'tracked' AND left(uniq_key, 20) = $1
			AND (decided_at < clock_timestamp() - $2::interval OR decided_at > clock_timestamp()) LIMIT 1000 FOR UPDATE SKIP LOCKED)`

	adoptRange      = adopt + `created_at >= $3 AND created_at < $4` + left
	adoptExceptions = adopt + `created_at = ANY ($3)` + left
)
