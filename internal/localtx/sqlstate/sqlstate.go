// Package sqlstate turns PostgreSQL's errors about a local transaction into
// answers: is it a refusal, a fault, or worth another run, and which words may
// a client see.
package sqlstate

import (
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// resultRefused is the SQLSTATE with which txsvc.refuse_result and
// txsvc.refuse_missing_result end a transaction whose result is too large or missing.
const resultRefused = "TX013"

// noTopic is the SQLSTATE with which txsvc.publish refuses a topic that the
// database does not know.
const noTopic = "TX020"

// Undeclared reports whether txsvc.publish has refused a topic that no service
// has declared, or not yet.
func Undeclared(e *pgconn.PgError) bool { return e.Code == noTopic }

// MessageIDTaken reports whether txsvc.publish or txsvc.schedule has refused an
// id that another message or transaction has.
func MessageIDTaken(e *pgconn.PgError) bool { return e.Code == "TX028" }

// KeyRefused reports whether txsvc.publish or txsvc.schedule has refused a shard key.
func KeyRefused(e *pgconn.PgError) bool { return e.Code == "TX021" }

// ForbiddenTopic returns the reason if txsvc.publish has refused a topic that
// the request's key may not use, and "" otherwise.
func ForbiddenTopic(e *pgconn.PgError) string {
	if !raisedByPublish(e) || e.ConstraintName != "key_topics" {
		return ""
	}
	return strings.TrimPrefix(e.Message, "txsvc.publish: ")
}

// outsideBinding is the SQLSTATE with which txsvc.publish refuses a message
// that the binding of a role forbids.
const outsideBinding = "TX030"

// publishFunctions are the functions with which users' SQL publishes.
var publishFunctions = []string{"txsvc.publish", "txsvc.schedule", "txsvc.cancel"}

// raisedByPublish reports whether one of publishFunctions has raised the error.
func raisedByPublish(e *pgconn.PgError) bool {
	function, _, found := strings.Cut(e.Message, ": ")
	return raised(e) && found && slices.Contains(publishFunctions, function)
}

// ownTables are the service's tables that a local transaction writes, by itself
// or through txsvc.publish.
var ownTables = []string{"transactions", "published", "tenants"}

// OfService reports whether the error describes the state of the service or its
// tables, and not the request. Such an error is never a final refusal, whatever
// the kind's rules say.
func OfService(e *pgconn.PgError) bool {
	switch {
	case Undeclared(e), e.Code == outsideBinding:
		return true
	case raisedByPublish(e):
		return !strings.HasPrefix(e.Code, "TX")
	case strings.HasPrefix(e.Code, "23"):
		return e.SchemaName == "txsvc" && slices.Contains(ownTables, e.TableName)
	case e.Code == "42501": // the message names the function without its schema
		object := e.Message[strings.LastIndexByte(e.Message, ' ')+1:]
		return !raised(e) && (object == "txsvc" || slices.Contains(publishFunctions, "txsvc."+object))
	}
	return false
}

// Again reports whether the transaction may succeed if it runs once more: after
// a serialization failure or a deadlock, or when a schema change made prepared
// statements invalid, because the next run prepares them again.
func Again(e *pgconn.PgError) bool { return meaningOf(e) == rerun }

// Timeout reports whether a statement reached its time limit, or waited too
// long for a lock.
func Timeout(e *pgconn.PgError) bool { return meanings[e.Code] == limit }

// raised reports whether a RAISE in PL/pgSQL made the error. RAISE can give any
// SQLSTATE.
func raised(e *pgconn.PgError) bool { return e.Routine == "exec_stmt_raise" || e.Code == "P0001" }

// Outage reports whether the database caused the error, not the statement: its
// connection, resources, operator or system, a server that is no primary, or a
// time limit of the session.
func Outage(e *pgconn.PgError) bool { return meaningOf(e) == outage }

// CommitFailed reports whether an error of COMMIT proves that the transaction
// is rolled back. An ERROR, for example of a deferred constraint or trigger,
// comes before the commit record is written: after that record, PostgreSQL's
// xact.c only fails with PANIC. Any other error may come later, for example
// when a session ends while it waits for a standby.
func CommitFailed(e *pgconn.PgError) bool {
	return e.SeverityUnlocalized == "ERROR" && (!Outage(e) || isNotifyQueueFull(e))
}

// isNotifyQueueFull reports whether COMMIT has found no room for a notification.
// The SQLSTATE alone would blame a value of the request.
func isNotifyQueueFull(e *pgconn.PgError) bool {
	return e.Code == "54000" && e.Routine == "PreCommit_Notify"
}
