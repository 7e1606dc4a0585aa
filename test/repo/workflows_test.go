package repo

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

// TestPullRequestsAreTested: a workflow runs all stages of .ci/run for each pull
// request, with the Go of go.mod and without the right to write.
func TestPullRequestsAreTested(t *testing.T) {
	type step struct{ Run string }
	var workflow struct {
		On          map[string]any
		Permissions map[string]string
		Jobs        map[string]struct {
			Container struct{ Image string }
			Strategy  struct{ Matrix struct{ Stages []string } }
			Steps     []step
		}
	}
	if err := yaml.Unmarshal(readFile(t, ".github/workflows/test.yml"), &workflow); err != nil {
		t.Fatal(err)
	}

	job := workflow.Jobs["test"]
	if _, ok := workflow.On["pull_request"]; !ok || !slices.Contains(job.Steps, step{".ci/run ${{ matrix.stages }}"}) {
		t.Errorf("got the events %v and the steps %v, want .ci/run for pull requests", workflow.On, job.Steps)
	}

	if steps := workflow.Jobs["compose"].Steps; !slices.Contains(steps, step{".ci/compose"}) {
		t.Errorf("got the steps %v in the job compose, want .ci/compose", steps)
	}

	all := regexp.MustCompile(`(?m)^all=\((.*)\)$`).FindSubmatch(readFile(t, ".ci/run"))[1]
	if got := strings.Join(job.Strategy.Matrix.Stages, " "); got != string(all) {
		t.Errorf("got the stages %s, want %s", got, all)
	}

	if len(workflow.Permissions) != 1 || workflow.Permissions["contents"] != "read" {
		t.Errorf("got the permissions %v, want only to read the contents", workflow.Permissions)
	}

	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindSubmatch(readFile(t, "go.mod"))[1]
	if want := "golang:" + string(version) + "-"; !strings.HasPrefix(job.Container.Image, want) {
		t.Errorf("got the image %s, want %s…", job.Container.Image, want)
	}
}

// A scheduled workflow runs the tests that `make test-all` leaves out.
func TestLongTestsRunWeekly(t *testing.T) {
	var workflow struct {
		On   struct{ Schedule []any }
		Jobs map[string]struct {
			Strategy struct{ Matrix struct{ Make []string } }
		}
	}
	if err := yaml.Unmarshal(readFile(t, ".github/workflows/weekly.yml"), &workflow); err != nil {
		t.Fatal(err)
	}
	if len(workflow.On.Schedule) == 0 {
		t.Error("the workflow has no schedule")
	}

	var got []string
	for _, arguments := range workflow.Jobs["test"].Strategy.Matrix.Make {
		target, _, _ := strings.Cut(arguments, " ")
		got = append(got, target)

		if !strings.Contains(string(readFile(t, "Makefile")), "\n"+target+":") {
			t.Errorf("the Makefile has no target %s", target)
		}
	}

	want := []string{"faults", "upgrade-test", "compat", "test-long", "release-test", "spring-test"}
	if !slices.Equal(got, want) {
		t.Errorf("got the targets %q, want %q", got, want)
	}
}
