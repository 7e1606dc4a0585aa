//go:build long

package releases

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The tests of this file run the commands of docs/install.md outside the
// checkout. Clones and releases have the last commit, without newer edits.

// releaseVersion is below 2, because Go wants another module path from v2 on.
const releaseVersion = "0.9.8"

// TestInstall gets the program, and follows the page to a message in its queue.
func TestInstall(t *testing.T) {
	t.Run("from a clone", func(t *testing.T) {
		sendFirstMessage(t, newReader(t), "from-a-clone")
	})

	t.Run("from a release", func(t *testing.T) {
		r := newReader(t)
		r.download(releaseFiles(t, "PARTS=programs"))
		sendFirstMessage(t, r, "from-a-release")
	})
}

func sendFirstMessage(t *testing.T, r *reader, section string) {
	t.Helper()
	out := strings.Fields(r.run(".", installStep(t, section, 0)+"command -v txsvc"))
	program := out[len(out)-1]
	if !strings.HasPrefix(program, r.home) {
		t.Fatalf("got the program %s, want one in %s", program, r.home)
	}

	// The test adds options for a free port.
	if got := installStep(t, "a-first-message", 0); got != "txsvc dev\n" {
		t.Fatalf("got the command %q, want txsvc dev", got)
	}
	e2e.StartDev(t, program, filepath.Join(r.home, "first/.txsvc"))

	r.set("PATH=" + filepath.Dir(program) + ":" + os.Getenv("PATH"))
	answer, queue, _ := strings.Cut(r.run("first", installStep(t, "a-first-message", 1)), "\n")
	if !strings.Contains(answer, `"delivery":"delivered"`) || strings.Count(queue, `"sku": "tea"`) != 1 {
		t.Errorf("got the answer %s and the queue\n%s\nwant one delivered order", answer, queue)
	}
}

// TestInstallGo builds the example of clients/README.md in a new module, for
// each place that the page's replace line can point to.
func TestInstallGo(t *testing.T) {
	const section = "in-a-go-program"

	t.Run("from a clone", func(t *testing.T) {
		r := newReader(t)
		r.clone()
		r.runGoExample(installStep(t, section, 1))
	})

	t.Run("from a release", func(t *testing.T) {
		r := newReader(t)
		r.download(releaseFiles(t, "PARTS=source"))
		r.run(".", installStep(t, section, 0))
		r.runGoExample(installStep(t, section, 1))
	})

	t.Run("from a git server", func(t *testing.T) {
		r := newReader(t)
		r.run(".", `git clone --bare --no-tags "$GIT_URL" server/txsvc
			git -C server/txsvc tag "v$VERSION"
			git config --global "url.file://$PWD/server/.insteadOf" https://git.example/team/`)
		r.set("MODULE=git.example/team/txsvc.git")
		r.runGoExample(installStep(t, "from-your-own-git-server", 0))
	})
}

// runGoExample posts an order from a module that also imports package producer.
func (r *reader) runGoExample(install string) {
	r.t.Helper()

	// The invented version stays out of the user's module cache, which only
	// provides dependencies.
	cache := strings.TrimSpace(r.run(".", "go env GOMODCACHE"))
	proxy := strings.TrimSpace(r.run(".", "go env GOPROXY"))
	r.set("GOMODCACHE="+r.home+"/modules", "GOPROXY=file://"+cache+"/cache/download,"+proxy, "GOFLAGS=-modcacherw -trimpath")

	r.write("shop/producer.go", "package main\n\nimport _ \"github.com/txsvc/txsvc/producer\"\n")
	r.runExample("go", "go mod init shop\n"+install+"go run .")
}

// TestInstallClients runs the examples for TypeScript and Python with the
// packages of a release.
func TestInstallClients(t *testing.T) {
	const section = "in-typescript-or-python"
	dist := releaseFiles(t, "PARTS=typescript python")

	t.Run("TypeScript", func(t *testing.T) {
		r := newReader(t)
		r.set("npm_config_audit=false")
		r.run("shop", `cp "`+dist+`/txsvc-client-$VERSION.tgz" .; echo '{"type": "module"}' >package.json`)
		r.runExample("ts", installStep(t, section, 0)+`npm install @types/node@20.19.0
			tsc --strict --skipLibCheck --module nodenext --target es2022 --types node example.ts; node example.js`)
	})

	t.Run("Python", func(t *testing.T) {
		r := newReader(t)
		r.run("shop", `cp "`+dist+`/txsvc_client-$VERSION-py3-none-any.whl" .; python3 -m venv venv`)
		r.runExample("python", ". venv/bin/activate\n"+installStep(t, section, 1)+"python example.python")
	})
}

// runExample saves an example of clients/README.md in the directory shop, and
// runs the commands there. The example's order must become visible.
func (r *reader) runExample(language, commands string) {
	t := r.t
	t.Helper()

	e := servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stacktest.Shared(t).Nameservers)
	s, key := e2e.ServeKey(e)
	r.set("TXSVC_URL="+s.URL, "TXSVC_API_KEY="+key)

	r.write("shop/example."+language, e2e.Fenced(t, "clients/README.md", language)[0])
	if out := r.run("shop", commands); !strings.Contains(out, "-1001 committed delivered\n") {
		t.Errorf("got %s, want the order of the example", out)
	}
	if got := e.CheckOrders(servicetest.RecoverLimit); got != 1 {
		t.Errorf("got %d visible orders, want 1", got)
	}
}

// installStep returns the n-th block of commands in a section of the page.
func installStep(t *testing.T, section string, n int) string {
	t.Helper()
	return e2e.Fenced(t, "docs/install.md#"+section, "sh")[n]
}

// reader is a user of the manual, with an empty directory and a shell.
type reader struct {
	t    *testing.T
	home string
	env  []string
}

func newReader(t *testing.T) *reader {
	t.Helper()
	checkout, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}

	r := &reader{t: t, home: t.TempDir(), env: os.Environ()}
	r.set("GIT_URL=file://"+checkout, "VERSION="+releaseVersion, "PLATFORM=linux_"+runtime.GOARCH)

	// A step that asks for the module by its name must fail, without reaching
	// the account: Go would use git for it, and git may only read files.
	r.write(".gitconfig", "[protocol]\nallow = never\n[protocol \"file\"]\nallow = always\n[safe]\ndirectory = *\n")
	r.set("GIT_CONFIG_GLOBAL="+r.home+"/.gitconfig", "GONOPROXY=github.com/txsvc,git.example")

	return r
}

func (r *reader) set(variables ...string) { r.env = append(r.env, variables...) }

// clone runs only the page's command that makes a clone.
func (r *reader) clone() {
	r.t.Helper()
	command, _, _ := strings.Cut(installStep(r.t, "from-a-clone", 0), "\n")
	r.run(".", command)
}

// download copies the files of a release. From then on, the reader has no clone.
func (r *reader) download(dist string) {
	r.t.Helper()
	if err := os.CopyFS(r.home, os.DirFS(dist)); err != nil {
		r.t.Fatal(err)
	}

	r.env = slices.DeleteFunc(r.env, func(v string) bool { return strings.HasPrefix(v, "GIT_URL=") })
}

func (r *reader) write(file, text string) {
	r.t.Helper()
	path := filepath.Join(r.home, file)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// run runs commands in a directory below the reader's, and returns what they
// print to the standard output.
func (r *reader) run(dir, commands string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), "bash", "-euo", "pipefail", "-c", commands)
	cmd.Dir = filepath.Join(r.home, dir)
	cmd.Env = r.env
	if err := os.MkdirAll(cmd.Dir, 0o700); err != nil {
		r.t.Fatal(err)
	}

	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s\n%s", commands, err, servicetest.Tail(string(out), 4000), servicetest.Tail(stderr.String(), 4000))
	}

	return string(out)
}
