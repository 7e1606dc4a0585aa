package devstack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const minJavaVersion = 25

// Installation hints for the errors about missing tools. Each must fit into a
// one-line error.
const (
	javaInstallHint = "install openjdk-25-jre-headless (Debian, Ubuntu), java-25-openjdk-headless (Fedora), " +
		"openjdk@25 (Homebrew) or newer, and have java in PATH or JAVA_HOME set"
	mavenInstallHint = "install maven (Debian, Ubuntu, Fedora, Homebrew), and have mvn in PATH"
)

// findJava returns the java of JAVA_HOME or PATH if it is new enough, and the
// output of its -version.
func findJava(ctx context.Context) (java, version string, err error) {
	java, err = javaCommand()
	if err != nil {
		return "", "", fmt.Errorf("RocketMQ needs Java %d or newer, and there is none: %s",
			minJavaVersion, javaInstallHint)
	}

	out, err := exec.CommandContext(ctx, java, "-version").CombinedOutput()
	if ctx.Err() != nil {
		return "", "", fmt.Errorf("asking Java for its version: %w", context.Cause(ctx))
	}
	if err != nil { // macOS has a program java that only reports that Java is missing
		return "", "", fmt.Errorf("RocketMQ needs Java %d or newer, and %s does not run (%w): %s",
			minJavaVersion, java, err, javaInstallHint)
	}

	major, err := javaMajor(string(out))
	if err != nil {
		return "", "", fmt.Errorf("asking %s for its version: %w", java, err)
	}
	if major < minJavaVersion {
		return "", "", fmt.Errorf("RocketMQ needs Java %d or newer, and %s is Java %d: %s",
			minJavaVersion, java, major, javaInstallHint)
	}

	return java, string(out), nil
}

func javaCommand() (string, error) {
	if home := os.Getenv("JAVA_HOME"); home != "" {
		return exec.LookPath(filepath.Join(home, "bin", "java"))
	}
	return exec.LookPath("java")
}

var javaVersion = regexp.MustCompile(`version "(\d+)(?:\.(\d+))?`)

// javaMajor returns the major version from the output of java -version: 17 for
// "17.0.15", and 8 for "1.8.0_442".
func javaMajor(out string) (int, error) {
	m := javaVersion.FindStringSubmatch(out)
	if m == nil {
		return 0, errors.New("no version in: " + strings.Join(strings.Fields(out), " "))
	}

	if m[1] == "1" && m[2] != "" {
		return strconv.Atoi(m[2])
	}
	return strconv.Atoi(m[1])
}
