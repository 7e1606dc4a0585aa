package postgres

import "github.com/jackc/pgx/v5"

// The service's tables are queues, so their statistics are usually wrong, and a
// plan that was made for an empty table reads a whole backlog. This file has
// all ways in which the service forces a plan. stmt/macros.sql has the tricks
// within statements.
//
// The settings are statements that begin a transaction, and last until its end,
// so they also work behind a pooler. They turn JIT off because, before
// PostgreSQL 18, a step that is turned off but unavoidable looks costly enough
// to compile.

// Planned is a first argument that makes PostgreSQL plan a statement each time.
// Otherwise it would reuse a plan that was made for other arguments, or while
// the table was small. It suits a single statement outside of a batch.
const Planned = pgx.QueryExecModeCacheDescribe

// IndexPlans makes PostgreSQL plan each statement for its arguments, and never
// read a whole table, which could take minutes. PostgreSQL still chooses among
// the indexes. It suits statements that are rare, or whose best plan depends on
// their arguments.
const IndexPlans = `SELECT
	set_config('plan_cache_mode', 'force_custom_plan', true),
	set_config('enable_seqscan', 'off', true),
	set_config('jit', 'off', true)`

// NoSorts follows IndexPlans for a statement that wants the first rows in the
// order of an index. Otherwise PostgreSQL may sort a whole backlog to find them.
const NoSorts = `SET LOCAL enable_sort TO off`

// FixedPlans makes PostgreSQL plan each statement once, with plain index scans
// only. It suits frequent statements, for which planning costs more than the
// execution. Each scan of such a statement must fit only one index, so that the
// plan is right whatever the statistics say.
const FixedPlans = `SELECT
	set_config('enable_seqscan', 'off', true),
	set_config('enable_bitmapscan', 'off', true),
	set_config('enable_sort', 'off', true),
	set_config('jit', 'off', true),
	set_config('plan_cache_mode', 'force_generic_plan', true)`

// OrderPlans is a cheaper FixedPlans for a statement whose scans all have an ORDER BY
// that only one index can give. Any other scan would need a sort.
const OrderPlans = `SELECT
	set_config('enable_sort', 'off', true),
	set_config('plan_cache_mode', 'force_generic_plan', true)`
