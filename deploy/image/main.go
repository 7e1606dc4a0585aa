// Command image writes the container image of a release as an OCI archive. It
// needs no container engine and no base image, because the program is linked
// statically and needs only root certificates. `docker load`, `podman load` and
// `skopeo copy` read the archive.
//
//	image -name registry.example/txsvc -version v1.2.3 -out image.tar amd64=dist/txsvc-amd64 arm64=dist/txsvc-arm64
//
// If the programs are the same, the archive is the same, byte for byte.
package main

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const (
	typeIndex    = "application/vnd.oci.image.index.v1+json"
	typeManifest = "application/vnd.oci.image.manifest.v1+json"
	typeConfig   = "application/vnd.oci.image.config.v1+json"
	typeLayer    = "application/vnd.oci.image.layer.v1.tar"
	nonrootID    = 65532 // the user nonroot, as in the Helm chart
)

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
	out := flag.String("out", "", "archive to write")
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

	var a archive
	var manifests []descriptor
	for _, arg := range programs {
		architecture, path, _ := strings.Cut(arg, "=")
		program, err := os.ReadFile(path) //nolint:gosec // the caller names it
		if err != nil {
			return err
		}

		m, err := a.addImage(r, architecture, program)
		if err != nil {
			return err
		}
		manifests = append(manifests, m)
	}

	index, err := a.addJSON(typeIndex, map[string]any{
		"schemaVersion": 2,
		"mediaType":     typeIndex,
		"manifests":     manifests,
	})
	if err != nil {
		return err
	}
	index.Annotations = map[string]string{
		"org.opencontainers.image.ref.name": r.version,
		"io.containerd.image.name":          r.name + ":" + r.version,
	}

	file, err := os.Create(out) //nolint:gosec // the caller names it
	if err != nil {
		return err
	}

	return errors.Join(a.write(file, index), file.Close())
}

// descriptor refers to a blob in the archive.
type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int               `json:"size"`
	Platform    map[string]string `json:"platform,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// archive is an OCI image layout.
type archive struct {
	blobs []entry
}

// entry is a file, or a directory if its name ends with a slash.
type entry struct {
	name    string
	mode    int64
	content []byte
}

func (a *archive) add(mediaType string, content []byte) descriptor {
	sum := sha256.Sum256(content)
	digest := hex.EncodeToString(sum[:])
	a.blobs = append(a.blobs, entry{"blobs/sha256/" + digest, 0o644, content})

	return descriptor{MediaType: mediaType, Digest: "sha256:" + digest, Size: len(content)}
}

func (a *archive) addJSON(mediaType string, value any) (descriptor, error) {
	text, err := json.Marshal(value)
	return a.add(mediaType, text), err
}

// addImage adds the image for one architecture.
func (a *archive) addImage(r release, architecture string, program []byte) (descriptor, error) {
	var layer bytes.Buffer
	if err := writeTar(&layer, imageFiles(program)); err != nil {
		return descriptor{}, err
	}

	layerBlob := a.add(typeLayer, layer.Bytes())

	labels := map[string]string{
		"org.opencontainers.image.version":  r.version,
		"org.opencontainers.image.licenses": "Apache-2.0",
	}
	if r.source != "" {
		labels["org.opencontainers.image.source"] = r.source
	}

	platform := map[string]string{"os": "linux", "architecture": architecture}
	config, err := a.addJSON(typeConfig, map[string]any{
		"os":           "linux",
		"architecture": architecture,
		"rootfs":       map[string]any{"type": "layers", "diff_ids": []string{layerBlob.Digest}},
		"config": map[string]any{
			"User":         fmt.Sprintf("%d:%d", nonrootID, nonrootID),
			"Entrypoint":   []string{"/usr/local/bin/txsvc"},
			"Cmd":          []string{"serve"},
			"Env":          []string{"PATH=/usr/local/bin", "SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt"},
			"ExposedPorts": map[string]any{"8080/tcp": struct{}{}},
			"Labels":       labels,
		},
	})
	if err != nil {
		return descriptor{}, err
	}

	manifest, err := a.addJSON(typeManifest, map[string]any{
		"schemaVersion": 2,
		"mediaType":     typeManifest,
		"config":        config,
		"layers":        []descriptor{layerBlob},
	})
	manifest.Platform = platform
	return manifest, err
}

// imageFiles returns all files and directories of the image.
func imageFiles(program []byte) []entry {
	var roots bytes.Buffer
	for root := range bundle.Roots() {
		_ = pem.Encode(&roots, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}) // a buffer returns no errors
	}

	return []entry{
		{"etc/", 0o755, nil},
		{"etc/group", 0o644, fmt.Appendf(nil, "nonroot:x:%d:\n", nonrootID)},
		{"etc/passwd", 0o644, fmt.Appendf(nil, "nonroot:x:%d:%d::/:/sbin/nologin\n", nonrootID, nonrootID)},
		{"etc/ssl/", 0o755, nil},
		{"etc/ssl/certs/", 0o755, nil},
		{"etc/ssl/certs/ca-certificates.crt", 0o644, roots.Bytes()},
		{"tmp/", 0o1777, nil},
		{"usr/", 0o755, nil},
		{"usr/local/", 0o755, nil},
		{"usr/local/bin/", 0o755, nil},
		{"usr/local/bin/txsvc", 0o755, program},
	}
}

// write writes the archive. The descriptor refers to its image.
func (a *archive) write(w io.Writer, image descriptor) error {
	index, err := json.Marshal(map[string]any{
		"schemaVersion": 2,
		"mediaType":     typeIndex,
		"manifests":     []descriptor{image},
	})
	if err != nil {
		return err
	}

	layout := []entry{
		{"oci-layout", 0o644, []byte(`{"imageLayoutVersion":"1.0.0"}`)},
		{"index.json", 0o644, index},
		{"blobs/", 0o755, nil},
		{"blobs/sha256/", 0o755, nil},
	}

	return writeTar(w, append(layout, a.blobs...))
}

// writeTar writes a tar archive. All files belong to root and have no time, so
// that every build gives the same archive.
func writeTar(w io.Writer, entries []entry) error {
	t := tar.NewWriter(w)
	written := make(map[string]bool)
	for _, e := range entries {
		if written[e.name] { // images of two architectures may share a blob
			continue
		}
		written[e.name] = true

		header := &tar.Header{
			Name:     e.name,
			Mode:     e.mode,
			Size:     int64(len(e.content)),
			Typeflag: tar.TypeReg,
			Format:   tar.FormatUSTAR,
		}
		if strings.HasSuffix(e.name, "/") {
			header.Typeflag = tar.TypeDir
		}

		if err := t.WriteHeader(header); err != nil {
			return err
		}
		if _, err := t.Write(e.content); err != nil {
			return err
		}
	}

	return t.Close()
}
