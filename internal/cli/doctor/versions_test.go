package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/manual"
)

// assertNote checks that the findings have only the version and the wanted
// note. An empty want means no note.
func assertNote(t *testing.T, findings []Finding, want string) {
	t.Helper()

	var got, wanted []string
	for _, f := range findings[1:] {
		got = append(got, fmt.Sprintf("%s: %s", f.Severity, f.Found))
	}
	if want != "" {
		wanted = []string{"note: " + want + ", the newest tested version"}
	}

	if !slices.Equal(got, wanted) {
		t.Errorf("%s: got %q, want %q", findings[0].Found, got, wanted)
	}
}

func TestNewerPostgres(t *testing.T) {
	t.Parallel()

	for _, tc := range []struct {
		version string
		number  int
		want    string
	}{
		{"14.20", 140_020, ""},
		{"19.99", 190_099, ""},
		{"20.0", 200_000, "PostgreSQL 20.0 is newer than 19"},
		{"20beta1", 200_000, "PostgreSQL 20beta1 is newer than 19"},
	} {
		d := Database{
			Version:       tc.version,
			VersionNumber: tc.number,
			Settings:      map[string]string{"synchronous_standby_names": "*"},
		}
		assertNote(t, d.Judge(), tc.want)
	}
}

func TestNewerRocketMQ(t *testing.T) {
	t.Parallel()

	for version, want := range map[string]string{
		"":               "",
		"4.9.8":          "",
		"5.5.1":          "",
		"5.5.1.SNAPSHOT": "",
		"5.5.2":          "RocketMQ 5.5.2 is newer than 5.5.1",
		"5.10.0":         "RocketMQ 5.10.0 is newer than 5.5.1",
		"6.0.0":          "RocketMQ 6.0.0 is newer than 5.5.1",
	} {
		b := Broker{Name: "a", Version: version, Settings: safeSettings(nil)}
		assertNote(t, b.Judge(0), want)
	}
}

func TestTestedVersionsAreThoseOfTheManual(t *testing.T) {
	t.Parallel()

	want := fmt.Sprintf("PostgreSQL %d to %d, and with RocketMQ 4.9.7 to %s.",
		oldestTestedVersion, newestTestedPostgres, newestTestedRocketMQ)
	if !strings.Contains(manual.Text(t, "../../../docs/compatibility.md"), want) {
		t.Errorf("docs/compatibility.md does not say %q", want)
	}
}
