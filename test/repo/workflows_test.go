package repo

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

// TestPullRequestsAreTested: a pull request waits for lint, generated code and
// `make test`, and a push to main runs the other stages of .ci/run too. All run
// with the project's languages and without the right to write.
func TestPullRequestsAreTested(t *testing.T) {
	type step struct{ Run, Uses string }
	var workflow struct {
		On          map[string]any
		Permissions map[string]string
		Jobs        map[string]struct {
			If        string
			Container struct{ Image string }
			Strategy  struct{ Matrix struct{ Stages []string } }
			Steps     []step
		}
	}
	if err := yaml.Unmarshal(readFile(t, ".github/workflows/test.yml"), &workflow); err != nil {
		t.Fatal(err)
	}

	for _, event := range []string{"pull_request", "push"} {
		if _, ok := workflow.On[event]; !ok {
			t.Errorf("got the events %v, want %s among them", workflow.On, event)
		}
	}
	for name, job := range workflow.Jobs {
		want := "github.event_name == 'push'"
		if name == "test" {
			want = ""
		}
		if job.If != want {
			t.Errorf("job %s: got the condition %q, want %q", name, job.If, want)
		}
	}

	gate := strings.Join(workflow.Jobs["test"].Strategy.Matrix.Stages, " ")
	if want := "lint generated test"; gate != want {
		t.Errorf("got the stages %s for a pull request, want %s", gate, want)
	}

	all := regexp.MustCompile(`(?m)^all=\((.*)\)$`).FindSubmatch(readFile(t, ".ci/run"))[1]
	if got := gate + " " + strings.Join(workflow.Jobs["full"].Strategy.Matrix.Stages, " "); got != string(all) {
		t.Errorf("got the stages %s on main, want %s", got, all)
	}

	python := strings.TrimSpace(string(readFile(t, ".python-version")))
	for _, name := range []string{"test", "full"} {
		job := workflow.Jobs[name]
		if !slices.Contains(job.Steps, step{Run: ".ci/run ${{ matrix.stages }}"}) {
			t.Errorf("job %s: got the steps %v, want .ci/run", name, job.Steps)
		}
		if want := (step{Uses: "./.github/actions/languages"}); !slices.Contains(job.Steps, want) {
			t.Errorf("job %s: got the steps %v, want %v among them", name, job.Steps, want)
		}
		if want := "python:" + python + "-"; !strings.HasPrefix(job.Container.Image, want) {
			t.Errorf("job %s: got the image %s, want %s…", name, job.Container.Image, want)
		}
	}

	if steps := workflow.Jobs["compose"].Steps; !slices.Contains(steps, step{Run: ".ci/compose"}) {
		t.Errorf("got the steps %v in the job compose, want .ci/compose", steps)
	}

	if len(workflow.Permissions) != 1 || workflow.Permissions["contents"] != "read" {
		t.Errorf("got the permissions %v, want only to read the contents", workflow.Permissions)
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
