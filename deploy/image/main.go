// Command image writes the container image of a release into a directory, as an
// OCI layout. It needs no container engine and no base image, because the program
// is linked statically and needs only root certificates.
//
//	image -name registry.example/txsvc -version v1.2.3 -out DIR amd64=txsvc-amd64 arm64=txsvc-arm64
//
// If the programs are the same, the files are the same, byte for byte. The command
// is a module of its own, so that txsvc does not depend on its libraries.
package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing/fstest"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const nonrootID = 65532 // the user nonroot, as in the Helm chart

// release says what the image is called, and where it comes from.
type release struct {
	name    string // of the image, without a tag
	version string
	source  string // the repository's web address; may be empty
}

func main() {
	var r release
	flag.StringVar(&r.name, "name", "", "name of the image, without a tag")
	flag.StringVar(&r.version, "version", "", "version of the release")
	flag.StringVar(&r.source, "source", "", "web address of the repository, if it has one")
	out := flag.String("out", "", "directory to write")
	flag.Parse()

	if err := run(r, *out, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(r release, out string, programs []string) error {
	if r.name == "" || r.version == "" || out == "" || len(programs) == 0 {
		return errors.New("give -name, -version, -out, and ARCHITECTURE=PROGRAM")
	}

	var index v1.ImageIndex = empty.Index
	for _, arg := range programs {
		architecture, path, _ := strings.Cut(arg, "=")
		image, err := r.image(architecture, path)
		if err != nil {
			return err
		}

		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add:        image,
			Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: architecture}},
		})
	}

	dir, err := layout.Write(out, empty.Index)
	if err != nil {
		return err
	}

	return dir.AppendIndex(index, layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": r.version,
		"io.containerd.image.name":          r.name + ":" + r.version,
	}))
}

// image returns the image for one architecture.
func (r release) image(architecture, programPath string) (v1.Image, error) {
	files, err := rootFiles(programPath)
	if err != nil {
		return nil, err
	}

	labels := map[string]string{
		"org.opencontainers.image.version":  r.version,
		"org.opencontainers.image.licenses": "Apache-2.0",
	}
	if r.source != "" {
		labels["org.opencontainers.image.source"] = r.source
	}

	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err := mutate.ConfigFile(base, &v1.ConfigFile{
		OS:           "linux",
		Architecture: architecture,
		RootFS:       v1.RootFS{Type: "layers"},
		Config: v1.Config{
			User:         fmt.Sprintf("%d:%d", nonrootID, nonrootID),
			Entrypoint:   []string{"/usr/local/bin/txsvc"},
			Cmd:          []string{"serve"},
			Env:          []string{"PATH=/usr/local/bin", "SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt"},
			ExposedPorts: map[string]struct{}{"8080/tcp": {}},
			Labels:       labels,
		},
	})
	if err != nil {
		return nil, err
	}

	return mutate.AppendLayers(image, static.NewLayer(files, types.OCIUncompressedLayer))
}

// rootFiles returns the image's files as a tar archive. They belong to root and
// have no time.
func rootFiles(programPath string) ([]byte, error) {
	program, err := os.ReadFile(programPath) //nolint:gosec // the caller names it
	if err != nil {
		return nil, err
	}

	var roots []byte
	for root := range bundle.Roots() {
		roots = append(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
	}

	group := fmt.Appendf(nil, "nonroot:x:%d:\n", nonrootID)
	user := fmt.Appendf(nil, "nonroot:x:%d:%d::/:/sbin/nologin\n", nonrootID, nonrootID)

	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err = w.AddFS(fstest.MapFS{
		"etc/group":                         {Mode: 0o644, Data: group},
		"etc/passwd":                        {Mode: 0o644, Data: user},
		"etc/ssl/certs/ca-certificates.crt": {Mode: 0o644, Data: roots},
		"tmp":                               {Mode: fs.ModeDir | fs.ModeSticky | 0o777},
		"usr/local/bin/txsvc":               {Mode: 0o755, Data: program},
	})
	err = errors.Join(err, w.Close())

	return archive.Bytes(), err
}
