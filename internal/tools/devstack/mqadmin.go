package devstack

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// MQAdmin runs RocketMQ's mqadmin with these name servers, and returns its
// output. Callers have to check the output, because mqadmin reports most
// failures only there. Each call starts a JVM, which takes a second or more.
func MQAdmin(ctx context.Context, classpath string, nameservers []string, args ...string) (string, error) {
	return mqAdmin(ctx, classpath, nameservers, nil, args...)
}

// mqAdmin repeats a command whose first request timed out, as it does while a
// JVM starts on a busy machine.
func mqAdmin(
	ctx context.Context, classpath string, nameservers []string, homeFiles map[string]string, args ...string,
) (out string, err error) {
	for range 3 {
		out, err = mqAdminOnce(ctx, classpath, nameservers, homeFiles, args...)
		if !strings.Contains(out, "TimeoutException") && !strings.Contains(out, "RemotingConnectException") {
			break
		}
	}
	return out, err
}

func mqAdminOnce(
	ctx context.Context, classpath string, nameservers []string, homeFiles map[string]string, args ...string,
) (string, error) {
	java, err := javaCommand()
	if err != nil {
		return "", fmt.Errorf("devstack: mqadmin needs Java: %w", err)
	}

	home, err := os.MkdirTemp("", "txsvc-mqadmin-")
	if err != nil {
		return "", fmt.Errorf("devstack: making a home for mqadmin: %w", err)
	}
	defer os.RemoveAll(home)
	if err := errors.Join(resetHome(home), writeHomeFiles(home, homeFiles)); err != nil {
		return "", fmt.Errorf("devstack: making a home for mqadmin: %w", err)
	}

	main := append([]string{"org.apache.rocketmq.tools.command.MQAdminStartup"}, args...)
	if !slices.Contains(args, "-n") {
		main = append(main, "-n", strings.Join(nameservers, ";"))
	}

	line := javaCommandLine(java, classpath, home, []string{"-XX:TieredStopAtLevel=1"}, main...)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = javaEnv()

	out, err := cmd.CombinedOutput()
	output := withoutNoise(bytes.NewReader(out))
	if err != nil {
		return output, fmt.Errorf("devstack: mqadmin %s: %w:\n%s", strings.Join(args, " "), err, lastLines(output))
	}
	return output, nil
}

// MQAdmin runs RocketMQ's mqadmin and returns what it prints; see [MQAdmin].
func (s *Stack) MQAdmin(ctx context.Context, args ...string) (string, error) {
	return mqAdmin(ctx, s.Classpath(), s.Nameservers(), s.opts.HomeFiles, args...)
}
