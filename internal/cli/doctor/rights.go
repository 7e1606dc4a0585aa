package doctor

import (
	"fmt"
	"strings"
)

// Rights has the rights in the database that are wider or narrower than they
// need to be.
type Rights struct {
	Role              string   // of the service
	WritableTables    []string // tables that the service only reads, and that its role can change
	BlockedPublishers []string // roles that may call txsvc.publish, and not the function behind it
}

// Judge returns a finding for each sort of right, with the way to correct it.
func (r Rights) Judge() (findings []Finding) {
	const about = "rights"

	if len(r.WritableTables) > 0 {
		findings = append(findings, Finding{
			Severity: Warning,
			About:    about,
			Found: fmt.Sprintf("the role %s can change tables that the service only reads: %s",
				r.Role, strings.Join(r.WritableTables, ", ")),
			Why: "the SQL of kinds runs with this role, so a mistake in it can add an API key or widen a " +
				"publisher's rights",
			Do: "as an administrator: txsvc migrate grants --apply --owner OWNER --service " + r.Role +
				"; from then on, txsvc keys changes keys in the database only as the owner",
		})
	}

	if len(r.BlockedPublishers) > 0 {
		findings = append(findings, Finding{
			Severity: Problem,
			About:    about,
			Found:    "these publishers lack EXECUTE on txsvc.publish_as: " + strings.Join(r.BlockedPublishers, ", "),
			Why:      "their calls of txsvc.publish fail",
			Do:       "as the owner: txsvc migrate up",
		})
	}

	return findings
}
