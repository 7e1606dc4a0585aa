package devstack_test

import (
	"archive/zip"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// nativeLibraries has the files that a broker loads from its jars, by platform:
// RocksDB at each start, and Zstandard for compressed messages.
var nativeLibraries = map[string][]string{
	"linux/amd64":  {"librocksdbjni-linux64.so", "linux/amd64/libzstd-jni-*.so"},
	"linux/arm64":  {"librocksdbjni-linux-aarch64.so", "linux/aarch64/libzstd-jni-*.so"},
	"darwin/amd64": {"librocksdbjni-osx-x86_64.jnilib", "darwin/x86_64/libzstd-jni-*.dylib"},
	"darwin/arm64": {"librocksdbjni-osx-arm64.jnilib", "darwin/aarch64/libzstd-jni-*.dylib"},
}

// RocketMQ's jars have the native libraries of each platform for which txsvc is
// released.
func TestLibrariesOfAllPlatforms(t *testing.T) {
	t.Parallel()
	stacktest.SkipIfShort(t) // Maven fetches the jars

	classpath, err := devstack.RocketMQClasspath(t.Context(), devstack.RocketMQVersion)
	if err != nil {
		t.Fatal(err)
	}

	for _, platform := range releasedPlatforms(t) {
		if len(nativeLibraries[platform]) == 0 {
			t.Errorf("%s is released, and this test does not know its libraries", platform)
		}
		for _, pattern := range nativeLibraries[platform] {
			if !inJars(t, filepath.SplitList(classpath), pattern) {
				t.Errorf("%s: no jar of RocketMQ %s has %s", platform, devstack.RocketMQVersion, pattern)
			}
		}
	}
}

func releasedPlatforms(t *testing.T) []string {
	t.Helper()
	script, err := os.ReadFile("../../../.ci/release")
	if err != nil {
		t.Fatal(err)
	}

	list := regexp.MustCompile(`\$\{PLATFORMS:-([^}]+)\}`).FindSubmatch(script)
	if list == nil {
		t.Fatal(".ci/release names no platforms")
	}
	return strings.Fields(string(list[1]))
}

func inJars(t *testing.T, jars []string, pattern string) bool {
	t.Helper()
	for _, jar := range jars {
		archive, err := zip.OpenReader(jar)
		if err != nil {
			t.Fatal(err)
		}

		found, err := fs.Glob(archive, pattern)
		if err := errors.Join(err, archive.Close()); err != nil {
			t.Fatal(err)
		}

		if len(found) > 0 {
			return true
		}
	}
	return false
}
