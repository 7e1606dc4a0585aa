//go:build long

package releases

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestRelease builds the files of a release for this machine, and unpacks the
// program from the archive and from the container image. Both programs must
// migrate a database, start the service, and make a transaction visible. The
// files must name their publisher.
func TestRelease(t *testing.T) {
	t.Parallel()
	const (
		version    = "v" + releaseVersion
		prefix     = "txsvc_" + releaseVersion + "_"
		repository = "https://git.example/team/txsvc"
	)
	dist := releaseFiles(t, "PARTS=programs image sbom", "IMAGE=registry.example/team/txsvc", "REPOSITORY_URL="+repository)

	archived := t.TempDir()
	image := t.TempDir()
	name := prefix + "linux_" + runtime.GOARCH
	untar(t, filepath.Join(dist, name+".tar.gz"), archived)
	config := unpackImage(t, filepath.Join(dist, prefix+"image.tar"), image)

	e2e.AssertHasCode(t, filepath.Join(archived, name, "rules.yml"), repository+"/blob/"+version+"/docs/alerts.md#txsvcabsent")
	e2e.AssertHasCode(t, filepath.Join(dist, prefix+"image.tar"), `"registry.example/team/txsvc:`+version+`"`)
	e2e.AssertHasCode(t, filepath.Join(dist, prefix+"sbom.json"), "github.com/jackc/pgx")
	e2e.AssertHasCode(t, filepath.Join(dist, prefix+"sbom.json"), `"version": "`+version+`"`)
	if got := config.Labels["org.opencontainers.image.source"]; got != repository {
		t.Errorf("got an image from %q, want %s", got, repository)
	}

	for from, program := range map[string]string{
		"the archive": filepath.Join(archived, name, "txsvc"),
		"the image":   filepath.Join(image, config.Entrypoint[0]),
	} {
		t.Run(from, func(t *testing.T) {
			out, err := await.Command(t, program, "version").Output()
			if want := "txsvc " + version + "\n"; err != nil || string(out) != want {
				t.Fatalf("got %q, %v, want %q", out, err, want)
			}

			e := servicetest.NewEnvOn(t, stacktest.NewDatabase(t), stacktest.Shared(t).Nameservers)
			e.Migrate(program)
			e.Binary = program
			e.Start().Ready().MustPost("/v1/orders", servicetest.Order("first", "customer-7"), http.StatusCreated)
			if got := e.CheckOrders(time.Minute); got != 1 {
				t.Errorf("got %d visible transactions, want 1", got)
			}
		})
	}

	if roots, err := os.ReadFile(filepath.Join(image, "etc/ssl/certs/ca-certificates.crt")); err != nil ||
		strings.Count(string(roots), "BEGIN CERTIFICATE") < 50 {
		t.Errorf("the image has no roots of certificates: %v", err)
	}
}

// releaseFiles builds a release for this machine with the variables of
// .ci/release, and returns the directory of its files.
func releaseFiles(t *testing.T, variables ...string) string {
	t.Helper()
	dist := t.TempDir()

	build := exec.CommandContext(t.Context(), "../../../.ci/release", "v"+releaseVersion, dist)
	build.Env = append(append(os.Environ(), "PLATFORMS=linux/"+runtime.GOARCH), variables...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	checkSums(t, dist)

	return dist
}

// checkSums compares the checksums of all files with SHA256SUMS.
func checkSums(t *testing.T, dist string) {
	t.Helper()
	sums, err := os.ReadFile(filepath.Join(dist, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	files, err := os.ReadDir(dist)
	if err != nil {
		t.Fatal(err)
	}

	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(dist, file.Name()))
		if err != nil {
			t.Fatal(err)
		}
		sum := sha256.Sum256(content)
		line := hex.EncodeToString(sum[:]) + "  " + file.Name() + "\n"
		if file.Name() != "SHA256SUMS" && !strings.Contains(string(sums), line) {
			t.Errorf("SHA256SUMS does not have the sum of %s", file.Name())
		}
	}
}

func untar(t *testing.T, archive, into string) {
	t.Helper()
	if out, err := await.Command(t, "tar", "-xf", archive, "-C", into).CombinedOutput(); err != nil {
		t.Fatalf("tar: %v\n%s", err, out)
	}
}

// imageConfig has the settings in the image that tell a container engine how to
// start the program.
type imageConfig struct {
	Entrypoint, Cmd, Env []string
	Labels               map[string]string
}

// unpackImage unpacks the first image of an OCI archive as a container engine
// does: it follows the digests, and unpacks all layers into a directory.
func unpackImage(t *testing.T, archive, into string) imageConfig {
	t.Helper()
	layout := t.TempDir()
	untar(t, archive, layout)

	type descriptor struct{ Digest string }
	var document struct {
		Manifests []descriptor
		Config    json.RawMessage
		Layers    []descriptor
	}

	blobPath := func(digest string) string {
		return filepath.Join(layout, "blobs", strings.Replace(digest, ":", "/", 1))
	}
	read := func(path string, into any) {
		text, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(text, into)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	path := filepath.Join(layout, "index.json")
	for document.Layers == nil { // reads the archive's index, the image's index, and the manifest
		read(path, &document)
		path = blobPath(document.Manifests[0].Digest)
	}

	for _, layer := range document.Layers {
		untar(t, blobPath(layer.Digest), into)
	}

	var configBlob descriptor
	if err := json.Unmarshal(document.Config, &configBlob); err != nil {
		t.Fatal(err)
	}
	var config struct{ Config imageConfig }
	read(blobPath(configBlob.Digest), &config)
	return config.Config
}
