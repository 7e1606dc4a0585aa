//go:build full || long

package setups

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// balancerSettings has the shipped file of each load balancer.
var balancerSettings = map[string]string{
	"haproxy": "../../../deploy/haproxy/haproxy.cfg",
	"nginx":   "../../../deploy/nginx/txsvc.conf",
}

// startBalancer starts a load balancer with its shipped settings. It listens at
// this address.
func startBalancer(t *testing.T, language, listen string, replicas []string) {
	t.Helper()
	settings := manual.Text(t, balancerSettings[language])

	dir := t.TempDir()
	text := strings.NewReplacer("10.0.0.1:8080", replicas[0], "10.0.0.2:8080", replicas[1], "bind :80", "bind "+listen,
		"listen 80;", "listen "+listen+";").Replace(settings)
	file := filepath.Join(dir, language+".conf")
	cmd := exec.CommandContext(t.Context(), "haproxy", "-db", "-f", file)
	if language == "nginx" {
		var temporary strings.Builder
		for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
			fmt.Fprintf(&temporary, "%s_temp_path %s/%s;\n", kind, dir, kind)
		}
		text = "daemon off; pid " + dir + "/pid; error_log stderr; events {}\nhttp { access_log off;\n" +
			temporary.String() + text + "}\n"
		if os.Getuid() == 0 {
			text = "user root;\n" + text
		}
		cmd = exec.CommandContext(t.Context(), "nginx", "-p", dir, "-e", "stderr", "-c", file)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	log := &lockedLog{}
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.WaitDelay = time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("log of %s:\n%s", language, servicetest.Tail(log.String(), 3000))
		}
	})
	awaitBalanced(t, listen)
}

// awaitBalanced waits until the load balancer forwards a request.
func awaitBalanced(t *testing.T, listen string) {
	t.Helper()
	await.True(t, servicetest.ReadyTimeout, "the balancer", func() bool {
		response, err := http.Get("http://" + listen + "/balancerz")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
}

type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// TestRollingRestart restarts two replicas behind a real load balancer, one
// after the other. Meanwhile clients send requests and repeat none. All answers
// are 201, except refusals that allow another attempt.
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	for _, language := range []string{"haproxy", "nginx"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			e := servicetest.NewEnv(t)
			addresses := []string{servicetest.FreeAddress(t), servicetest.FreeAddress(t)}
			begin := func(i int) *servicetest.Service {
				return e.Start("TXSVC_LISTEN="+addresses[i], "TXSVC_DRAIN_DELAY=5s").Ready()
			}
			replicas := []*servicetest.Service{begin(0), begin(1)}

			listen := servicetest.FreeAddress(t)
			startBalancer(t, language, listen, addresses)

			ctx, stop := context.WithCancel(t.Context())
			var clients sync.WaitGroup
			var committed, refused atomic.Int32
			for c := range 8 {
				clients.Go(func() {
					client := &http.Client{Transport: &http.Transport{}, Timeout: 30 * time.Second}
					defer client.CloseIdleConnections()
					for i := 0; ctx.Err() == nil; i++ {
						id := fmt.Sprintf("%d-%d", c, i)
						response, err := client.Post("http://"+listen+"/v1/orders", "application/json",
							strings.NewReader(servicetest.Order(id, id)))
						if err != nil {
							t.Errorf("%s: %v", id, err)
							return
						}
						text, _ := io.ReadAll(response.Body)
						_ = response.Body.Close()

						switch {
						case response.StatusCode == http.StatusCreated:
							committed.Add(1)
						case response.StatusCode == http.StatusServiceUnavailable &&
							response.Header.Get("Retry-After") != "":
							refused.Add(1)
						default:
							t.Errorf("%s: got %d %s", id, response.StatusCode, text)
						}
					}
				})
			}

			for i, replica := range replicas {
				before := committed.Load()
				await.True(t, servicetest.ReadyTimeout, "requests", func() bool {
					return committed.Load() > before+100
				})

				if err := replica.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
					t.Fatal(err)
				}
				select {
				case <-replica.Done:
				case <-time.After(servicetest.ReadyTimeout):
					t.Fatal("the replica did not stop")
				}

				replicas[i] = begin(i)
				served := func() float64 {
					return replicas[i].Metric(`txsvc_transactions_total{kind="order.create",outcome="committed"}`)
				}
				await.True(t, servicetest.ReadyTimeout, "requests at the new process", func() bool {
					return served() > 0
				})
			}

			stop()
			clients.Wait()
			if got := int32(len(e.Committed())); got != committed.Load() {
				t.Errorf("got %d committed orders, want the %d that clients were told of", got, committed.Load())
			}
			t.Logf("%d committed, %d refused with Retry-After", committed.Load(), refused.Load())
		})
	}
}
