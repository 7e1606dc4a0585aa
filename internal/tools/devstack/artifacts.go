package devstack

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Artifact names a Maven artifact.
type Artifact struct{ Group, Name, Version string }

// Classpath returns the Java class path of the artifacts and their run-time
// dependencies. The first call makes Maven download them into the user's cache.
// name is their subdirectory there, and must differ for each set of artifacts.
func Classpath(ctx context.Context, name string, progress func(step string), artifacts ...Artifact) (string, error) {
	cache, err := cacheDir("", nil)
	if err != nil {
		return "", fmt.Errorf("devstack: preparing the cache of binaries: %w", err)
	}

	dir := filepath.Join(cache, name)
	if !exists(dir) {
		lock, err := lockCache(ctx, Options{Progress: progress}, cache)
		if err != nil {
			return "", fmt.Errorf("devstack: %w", err)
		}
		defer lock.Close()
	}

	err = fillOnce(dir, func(tmp string) error {
		progress("fetching " + name + " with Maven")
		dependencies := make([]dependency, len(artifacts))
		for i, a := range artifacts {
			dependencies[i] = dependency{a.Group, a.Name, a.Version}
		}
		return copyDependencies(ctx, tmp, dependencies...)
	})
	if err != nil {
		return "", fmt.Errorf("devstack: fetching %s: %w", name, err)
	}

	jars, err := filepath.Glob(filepath.Join(dir, "*.jar"))
	if err != nil || len(jars) == 0 {
		return "", fmt.Errorf("devstack: no artifacts in %s: remove that directory", dir)
	}
	return strings.Join(jars, string(os.PathListSeparator)), nil
}

// RocketMQClasspath returns the Java class path of name server, broker and
// tools in a version. The first call downloads them.
func RocketMQClasspath(ctx context.Context, version string) (string, error) {
	o, err := Options{Dir: ".", RocketMQVersion: version}.withDefaults()
	if err != nil {
		return "", fmt.Errorf("devstack: %w", err)
	}

	owner, err := clusterOwner(o.PostgresUser)
	if err != nil {
		return "", fmt.Errorf("devstack: %w", err)
	}

	inst, err := install(ctx, o, "", "", owner) // only a class archive needs Java
	if err != nil {
		return "", fmt.Errorf("devstack: %w", err)
	}
	return inst.classpath, nil
}
