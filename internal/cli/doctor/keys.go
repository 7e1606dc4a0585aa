package doctor

import (
	"fmt"
	"time"
)

// KeyExpiry returns the finding for an API key that expires soon, or has expired.
func KeyExpiry(name string, at, now time.Time) Finding {
	date := at.UTC().Format(time.RFC3339)
	finding := Finding{
		Severity: Warning,
		About:    "api_keys",
		Found:    fmt.Sprintf("the API key %s expires at %s", name, date),
		Why:      "its callers get 401 from then on",
		Do:       fmt.Sprintf("run txsvc keys new --name %s --rotate; see docs/security.md#rotate-a-key", name),
	}

	if !now.Before(at) {
		finding.Found = fmt.Sprintf("the API key %s expired at %s", name, date)
		finding.Do = fmt.Sprintf("create a new key with this name, or run txsvc keys revoke %s", name)
	}

	return finding
}
