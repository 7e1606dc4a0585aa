package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The newest versions in docs/compatibility.md. PostgreSQL's minor releases only
// fix bugs, but RocketMQ's patch releases have changed how transactions work.
const (
	newestTestedPostgres = 19
	newestTestedRocketMQ = "5.5.1"
)

// judgeNewPostgres returns a note if the server's major version is untested.
func judgeNewPostgres(about string, d *Database) []Finding {
	if d.VersionNumber/10_000 <= newestTestedPostgres {
		return nil
	}

	return []Finding{untested(about, "PostgreSQL "+d.Version, strconv.Itoa(newestTestedPostgres))}
}

// judgeNewRocketMQ returns a note if the broker is newer than the tested ones.
func judgeNewRocketMQ(about string, b *Broker) []Finding {
	if slices.Compare(versionNumbers(b.Version), versionNumbers(newestTestedRocketMQ)) <= 0 {
		return nil
	}

	return []Finding{untested(about, "RocketMQ "+b.Version, newestTestedRocketMQ)}
}

func untested(about, server, newest string) Finding {
	return Finding{
		Severity: Note,
		About:    about,
		Found:    fmt.Sprintf("%s is newer than %s, the newest tested version", server, newest),
		Why:      "the guarantees rely on details of the server that a new version can change",
		Do:       "read docs/compatibility.md, and run txsvc verify in staging",
	}
}

// versionNumbers returns the leading numbers of a version such as
// "5.5.1.SNAPSHOT". It returns none for an unknown version.
func versionNumbers(version string) []int {
	var numbers []int
	for part := range strings.SplitSeq(version, ".") {
		n, err := strconv.Atoi(part)
		if err != nil {
			break
		}
		numbers = append(numbers, n)
	}

	return numbers
}
