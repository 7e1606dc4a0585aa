package txn

import "encoding/json"

// Decider names who decided a prepared transaction.
type Decider string

// The deciders.
const (
	ByAPI      Decider = "api"      // the participant, by a request
	ByOperator Decider = "operator" // an operator, in the participant's place
	ByCheck    Decider = "check"    // the participant, in its answer to a question
	ByExpiry   Decider = "expiry"   // nobody decided in time
)

// Author is who decides, and which transactions they may decide.
type Author struct {
	By Decider
	// Sees reports whether the author may decide t, of which at least id,
	// tenant, kind and topic are set. For the author, all other transactions do
	// not exist. nil: the author may decide all.
	Sees func(t *Transaction) bool
}

// CanSee reports whether the author may decide t.
func (a Author) CanSee(t *Transaction) bool { return a.Sees == nil || a.Sees(t) }

// CheckAnswer is a participant's answer to the question whether a transaction
// is committed.
type CheckAnswer struct {
	State  State  // StateCommitted, StateRolledBack, or StateUnknown, after which the participant is asked again
	Result string // committed, rolled_back, unknown, or what went wrong: the label of a metric
	Why    string // why there is no decision, for people; empty if there is one
	// Payload, with StateCommitted, replaces the request's payload as the
	// message's body, for kinds that allow it. nil: no replacement.
	Payload json.RawMessage
	// CommitResult, with StateCommitted, is the transaction's result. nil: none.
	CommitResult json.RawMessage
}

// SaysUnknown reports whether the participant itself has answered "unknown".
// State is also StateUnknown after silence, and after an invalid answer.
func (a CheckAnswer) SaysUnknown() bool { return a.Result == string(StateUnknown) }

// MaxDecisions is how many transactions one request may decide.
const MaxDecisions = 1000

// DecisionRequest is a request to commit or roll back one prepared transaction.
type DecisionRequest struct {
	ID       string
	Decision Decision
	Result   json.RawMessage // takes the place of a local transaction's result; nil: none
	// With a commit and no half message: replaces the request's payload as the
	// body; nil: no replacement.
	Payload json.RawMessage
}

// DecisionAnswer is the transaction after a decision, or an *Error that says
// why the decision was not taken.
type DecisionAnswer struct {
	Transaction *Transaction
	Err         error
}

// Check checks the result and payload of a decision against the limits and
// schema of the kind.
func (d *DecisionRequest) Check(kind *Kind) error {
	var errs fieldErrors
	if limit := kind.ResultBytes(); len(d.Result) > limit {
		errs.add("/result", "has %d bytes, at most %d are allowed (result_limit)", len(d.Result), limit)
	}

	if kind.Body == BodyResult && d.Decision == DecisionCommit && PresentJSON(d.Result) == nil {
		errs.add("/result", "is required: it is the body of the message (body: result)")
	}

	switch {
	case d.Payload == nil:
	case d.Decision != DecisionCommit:
		errs.add("/payload", "has no meaning with a rollback: there is no message")
	case kind.Via != ViaOutbox || kind.Body == BodyResult:
		errs.add("/payload", "is possible for kinds with delivery: outbox and body: payload only; "+
			"the kind %s has sent its half message already, or takes its result", kind.Name)
	case len(d.Payload) > maxLateBody:
		return Errorf(CodePayloadTooLarge, "the payload has %d bytes, at most %d are allowed here",
			len(d.Payload), maxLateBody)
	default:
		errs = append(errs, checkPayload(kind, d.Payload)...)
	}

	if len(errs) > 0 {
		return Invalid(errs...)
	}
	return nil
}
