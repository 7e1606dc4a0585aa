package residue

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
)

// PostgreSQL has no list of a session's custom settings. So the scan collects the
// settings that stored functions name, and a pooled session saves those.

var (
	changedSetting = regexp.MustCompile(`(?:set_config\s*\(\s*'+|\b(?:re)?set\s+(?:session\s+)?)([\w."]+)`)
	readSetting    = regexp.MustCompile(`current_setting\s*\(\s*'+(\w+\.[\w.]+)`)

	// Commands such as SET SCHEMA and SET TIME ZONE do not name their setting.
	impliedSettings = []string{
		"search_path", "timezone",
		"default_transaction_isolation", "default_transaction_read_only", "default_transaction_deferrable",
	}
	// The role is saved apart. A copy that contains itself would double with each request.
	unsavedSettings = []string{"role", "is_superuser", "txsvc.saved_values"}
)

// settingNames is a set of words that may be settings.
type settingNames map[string]bool

// addFrom adds the settings that a function changes by name, and the custom settings
// that it reads. residue is what the function leaves by itself.
func (n settingNames) addFrom(body string, residue Residue) {
	body = strings.ToLower(body)

	found := readSetting.FindAllStringSubmatch(body, -1)
	if residue > None {
		found = append(found, changedSetting.FindAllStringSubmatch(body, -1)...)
	}

	for _, match := range found {
		if name := strings.ReplaceAll(match[1], `"`, ""); !slices.Contains(unsavedSettings, name) {
			n[name] = true
		}
	}
}

// readable returns the settings that a pooled session can save, sorted.
func (n settingNames) readable(ctx context.Context, db *postgres.DB) ([]string, error) {
	names := slices.AppendSeq(slices.Clone(impliedSettings), maps.Keys(n))
	names, err := postgres.Collect(ctx, db, pgx.RowTo[string], `SELECT txsvc.readable_settings($1)`, names)
	slices.Sort(names)

	return slices.Compact(names), err
}
