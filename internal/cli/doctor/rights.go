package doctor

import (
	"fmt"
	"strings"
)

// Rights has the rights in the database that are wider than they need to be.
type Rights struct {
	Role       string   // of the service
	Surplus    []string // tables that the service only reads, and that its role can change
	Publishers []string // roles that can publish because they are members of txsvc_publisher
}

// Judge returns a warning for each sort of right, with the way to narrow it.
func (r Rights) Judge() (findings []Finding) {
	const about = "rights"
	if len(r.Surplus) > 0 {
		findings = append(findings, Finding{
			Severity: Warning, About: about,
			Found: fmt.Sprintf("the role %s can change tables that the service only reads: %s", r.Role, strings.Join(r.Surplus, ", ")),
			Why:   "the SQL of kinds runs with this role, so a mistake in it can add an API key or widen a publisher's rights",
			Do: "as an administrator: txsvc migrate grants --apply --owner OWNER --service " + r.Role +
				"; from then on, txsvc keys changes keys in the database only as the owner",
		})
	}
	if len(r.Publishers) > 0 {
		findings = append(findings, Finding{
			Severity: Warning, About: about,
			Found: "all members of txsvc_publisher can publish in this database: " + strings.Join(r.Publishers, ", "),
			Why:   "that role belongs to the whole server, so the programs of another database, such as staging, can reach these topics",
			Do: "as the owner, for each role that belongs here: select txsvc.grant_publish('ROLE'); " +
				"then: revoke all on all functions in schema txsvc from txsvc_publisher",
		})
	}
	return findings
}
