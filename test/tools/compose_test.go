package tools

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// composeVersion is the RocketMQ of docker-compose.yml: the newest one that is
// known to have an official image.
const composeVersion = "5.5.0"

// TestCompose loads docker-compose.yml with Compose's own library. Images need
// fixed versions, and ports may only be published on loopback.
func TestCompose(t *testing.T) {
	t.Parallel()
	project := composeProject(t, newCheckout(t), "")

	for _, want := range []string{
		"postgres", "namesrv", "broker", "topics", "proxy", "migrate", "txsvc", "prometheus",
	} {
		if !slices.Contains(project.ServiceNames(), want) {
			t.Errorf("there is no service %s", want)
		}
	}

	for name, service := range project.Services {
		for _, port := range service.Ports {
			if port.HostIP != "127.0.0.1" {
				t.Errorf("%s publishes port %s on %q, want loopback only", name, port.Published, port.HostIP)
			}
		}

		if service.Build != nil {
			if _, err := os.Stat(filepath.Join(service.Build.Context, "Dockerfile")); err != nil {
				t.Errorf("%s is built from nothing: %v", name, err)
			}
		} else if !strings.Contains(service.Image, ":") || strings.HasSuffix(service.Image, ":latest") {
			t.Errorf("%s: the image %s has no fixed version", name, service.Image)
		}
	}

	if broker := project.Configs["broker"].Content; !strings.Contains(broker, "autoCreateTopicEnable = false") {
		t.Error("the broker creates topics by itself")
	}

	broker := project.Services["broker"]
	// Tests check the platforms of only this version.
	if want := "apache/rocketmq:" + composeVersion; broker.Image != want {
		t.Errorf("the broker's image: got %s, want %s", broker.Image, want)
	}

	for setting := range devstack.IdleBrokerConfig() {
		if strings.Contains(project.Configs["broker"].Content, setting+" =") {
			t.Errorf("the broker sets %s, with which %s can stall under load", setting, composeVersion)
		}
	}

	name := broker.Networks["default"].Aliases[0]
	address := fmt.Sprintf("brokerIP1 = %s\nlistenPort = %s\n", name, broker.Ports[0].Published)
	if !strings.HasSuffix(name, ".localhost") || !strings.Contains(project.Configs["broker"].Content, address) {
		t.Errorf("the broker does not announce an address that both the host and containers can reach: want %q",
			address)
	}
}

// The temporary server of the image's first start has no TCP port, and must not
// count as healthy.
func TestComposeWaitsForTheRealServer(t *testing.T) {
	t.Parallel()

	got := strings.Join(composeProject(t, newCheckout(t), "").Services["postgres"].HealthCheck.Test, " ")
	if want := "CMD pg_isready -h 127.0.0.1 "; !strings.HasPrefix(got, want) {
		t.Errorf("got the health check %q, want %q…", got, want)
	}
}

// The service migrate logs in with any POSTGRES_PASSWORD.
func TestComposePasswords(t *testing.T) {
	t.Parallel()

	for _, password := range []string{"", "P@ssw0rd", "100%safe", "a%41", `a/b?c#d:e&f $HOME 'ü" \`} {
		t.Logf("with the password %q", password)
		newContainers(t, password).run("migrate")
	}
}

// newCheckout returns a directory with the files that Compose reads, and without
// a developer's own .env.
func newCheckout(t *testing.T) string {
	t.Helper()

	dir := t.TempDir()
	for _, name := range []string{"docker-compose.yml", "Dockerfile", "internal", "deploy"} {
		original, err := filepath.Abs("../../" + name)
		if err == nil {
			err = os.Symlink(original, filepath.Join(dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	return dir
}

// composeProject loads the file in dir with this POSTGRES_PASSWORD.
func composeProject(t *testing.T, dir, password string) *types.Project {
	t.Helper()

	options, err := cli.NewProjectOptions([]string{filepath.Join(dir, "docker-compose.yml")},
		cli.WithProfiles([]string{"*"}), cli.WithEnv([]string{"POSTGRES_PASSWORD=" + password}),
		cli.WithEnvFiles(), cli.WithDotEnv)
	if err != nil {
		t.Fatal(err)
	}

	project, err := options.LoadProject(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	return project
}
