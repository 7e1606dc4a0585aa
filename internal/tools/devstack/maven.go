package devstack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

func fetchRocketMQ(ctx context.Context, dir, version string) error {
	const group = "org.apache.rocketmq"
	return copyDependencies(ctx, dir,
		dependency{group, "rocketmq-namesrv", version},
		dependency{group, "rocketmq-broker", version},
		dependency{group, "rocketmq-tools", version})
}

func fetchPostgres(ctx context.Context, dir, version string) error {
	name := "embedded-postgres-binaries-" + postgresPlatform()
	if err := copyDependencies(ctx, dir, dependency{"io.zonky.test.postgres", name, version}); err != nil {
		return err
	}

	jar := filepath.Join(dir, name+"-"+version+".jar")
	if err := unpackPostgres(jar, dir); err != nil {
		return fmt.Errorf("unpacking it: %w", err)
	}

	return os.Remove(jar)
}

// postgresPlatform returns the name of this platform in PostgreSQL's artifacts.
func postgresPlatform() string {
	arch := runtime.GOARCH
	if arch == "arm64" {
		arch = "arm64v8"
	}

	platform := runtime.GOOS + "-" + arch
	if musl, _ := filepath.Glob("/lib/ld-musl-*"); len(musl) > 0 {
		platform += "-alpine"
	}

	return platform
}

type dependency struct{ group, artifact, version string }

// copyDependencies makes Maven copy the artifacts and their run-time
// dependencies into dir.
func copyDependencies(ctx context.Context, dir string, deps ...dependency) error {
	mvn, err := exec.LookPath("mvn")
	if err != nil {
		return errors.New("the first start needs Maven, and there is none: " + mavenInstallHint)
	}

	pom := filepath.Join(dir, "pom.xml")
	if err := os.WriteFile(pom, []byte(pomOf(deps)), 0o644); err != nil {
		return err
	}
	defer os.Remove(pom)

	cmd := exec.CommandContext(ctx, mvn, "-q", "-B", "-f", pom, copyGoal,
		"-DincludeScope=runtime", "-DoutputDirectory="+dir)
	cmd.WaitDelay = time.Second // after a cancel, Maven's children may still hold the output pipe
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w:\n%s", strings.Join(cmd.Args, " "), err, lastLines(string(out)))
	}

	return nil
}

func pomOf(deps []dependency) string {
	var b strings.Builder
	b.WriteString(`<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>txsvc</groupId><artifactId>devstack</artifactId><version>1</version><dependencies>
`)

	for _, d := range deps {
		fmt.Fprintf(&b, "<dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>\n",
			d.group, d.artifact, d.version)
	}

	b.WriteString("</dependencies></project>\n")
	return b.String()
}
