//go:build long

package releases

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// upgradeStep is the number of transactions between two steps of an upgrade.
const upgradeStep = 500

// TestUpgrade follows docs/operations.md#upgrading under load: from each
// released commit to the current program, back, and forward again. No request
// fails except by 503 with Retry-After, stored transactions keep their answers,
// and each message is visible once, in order. It uses the manual's roles: the
// owner installs, a superuser upgrades and goes back, and a member of the owner
// upgrades again.
func TestUpgrade(t *testing.T) {
	for _, r := range releases {
		t.Run(r.commit, func(t *testing.T) {
			t.Parallel()
			old := e2e.BuildRelease(t, r.commit)
			current, err := servicetest.Binary()
			if err != nil {
				t.Fatal(err)
			}

			e := e2e.WithCountedKinds(servicetest.NewEnvOn(t, stacktest.NewDatabase(t), stacktest.Shared(t).Nameservers))
			f := &fleet{Env: e, logins: e2e.GrantRoles(e)}
			f.migrateUp(old, f.logins.Owner)
			e.Binary = old
			f.running = []*servicetest.Service{f.startReplica(), f.startReplica()}
			stop := f.load()
			defer stop()

			f.upgrade(current, e.DatabaseURL)
			f.compareAnswers(func(a storedAnswer) (*http.Response, error) { return f.submit(a.request) })
			f.downgrade(r, old)
			f.compareAnswers(f.lookUp)
			f.upgrade(current, f.logins.Member)
			stop()
			f.compareAnswers(f.lookUp)

			got := e.CheckInOrder(2 * time.Minute)
			if want := len(f.answered()); got != want {
				t.Errorf("%d messages are visible, want %d", got, want)
			}
			t.Logf("%d transactions; %d requests got 503 with Retry-After", len(f.answered()), f.refused.Load())
		})
	}
}

// fleet has replicas behind a balancer, and clients that post to them.
type fleet struct {
	*servicetest.Env
	logins   e2e.Logins
	balancer sync.RWMutex // read-locked during each request
	running  []*servicetest.Service
	refused  atomic.Int64

	mu      sync.Mutex
	answers []storedAnswer
}

// storedAnswer is a committed transaction with its first answer.
type storedAnswer struct {
	servicetest.Answer
	request string
}

// load posts transactions of e2e.CountedKinds until stop is called.
func (f *fleet) load() (stop func()) {
	ctx, cancel := context.WithTimeout(f.T.Context(), 10*time.Minute)
	var clients sync.WaitGroup
	tick := time.NewTicker(5 * time.Millisecond)
	for range 8 {
		clients.Go(func() {
			for ; ctx.Err() == nil && !f.T.Failed(); <-tick.C {
				n := rand.IntN(1 << 30)
				kind := []string{"half", "outbox", "fallback", "unordered"}[n%4]
				request := e2e.CountedRequest(kind, fmt.Sprint(kind, "-", e2e.RequestCounter.Add(1)), fmt.Sprint("key-", n%101))
				if err := await.Poll(time.Minute, func() error { return f.post(request) }); err != nil {
					f.T.Error(err)
				}
			}
		})
	}

	return func() {
		cancel()
		clients.Wait()
	}
}

// post sends the request and records the answer. It returns an error only for
// 503 with Retry-After, so that the caller repeats the request. Other failures
// fail the test.
func (f *fleet) post(request string) error {
	f.balancer.RLock()
	defer f.balancer.RUnlock()

	response, err := f.submit(request)
	if err != nil {
		f.T.Error(err)
		return nil
	}

	a, err := servicetest.DecodeAnswer(response)
	switch {
	case response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Retry-After") != "":
		f.refused.Add(1)
		return errors.New(a.Raw)
	case err != nil || a.HTTPStatus != http.StatusCreated:
		f.T.Errorf("got %d %s, %v, want 201, or 503 with Retry-After", response.StatusCode, a.Raw, err)
	default:
		f.mu.Lock()
		defer f.mu.Unlock()
		f.answers = append(f.answers, storedAnswer{a, request})
	}
	return nil
}

func (f *fleet) submit(request string) (*http.Response, error) {
	return http.Post(f.running[rand.IntN(len(f.running))].URL+"/v1/transactions", "application/json",
		strings.NewReader(request))
}

func (f *fleet) lookUp(a storedAnswer) (*http.Response, error) {
	return http.Get(f.running[0].URL + "/v1/transactions/" + a.ID)
}

func (f *fleet) answered() []storedAnswer {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clip(f.answers)
}

// awaitProgress waits while the replicas commit upgradeStep transactions.
func (f *fleet) awaitProgress() {
	want := len(f.answered()) + upgradeStep
	await.True(f.T, 2*time.Minute, "more transactions", func() bool {
		return f.T.Failed() || len(f.answered()) >= want
	})

	if f.T.Failed() {
		f.T.FailNow()
	}
}

func (f *fleet) upgrade(program, databaseURL string) {
	f.awaitProgress()
	f.migrateUp(program, databaseURL)
	f.awaitProgress()
	f.replace(program)

	e2e.ExecIn(f.T, f.logins.Service, `BEGIN; SELECT txsvc.publish('`+f.Topic+`', 'k', 'x'); ROLLBACK`)
}

func (f *fleet) migrateUp(program, databaseURL string) {
	up := await.Command(f.T, program, "migrate", "up")
	up.Env = []string{"TXSVC_DATABASE_URL=" + databaseURL}
	if out, err := up.CombinedOutput(); err != nil {
		f.T.Fatalf("migrate up: %v\n%s", err, out)
	}
}

func (f *fleet) startReplica() *servicetest.Service {
	return f.Start("TXSVC_DATABASE_URL=" + f.logins.Service).Ready()
}

// replace replaces one replica after the other, so that both programs work at
// the same time.
func (f *fleet) replace(program string) {
	f.Binary = program
	for i, before := range f.running {
		next := f.startReplica()
		f.balancer.Lock()
		f.running[i] = next
		f.balancer.Unlock()
		before.Stop()
		f.awaitProgress()
	}
}

func (f *fleet) downgrade(to release, program string) {
	if to.tracks {
		f.replace(program)
		f.migrateDown(to.schema)
	} else {
		f.restart(to, program)
	}
	f.awaitProgress()
}

// restart goes back to a release that cannot start beside the current program.
// The balancer holds requests meanwhile.
func (f *fleet) restart(to release, program string) {
	f.balancer.Lock()
	defer f.balancer.Unlock()
	for _, s := range f.running {
		s.Stop()
	}

	f.migrateDown(to.schema)
	f.Binary = program
	for i := range f.running {
		f.running[i] = f.startReplica()
	}
}

// migrateDown repeats `txsvc migrate down` until the schema has this version.
// The command undoes one migration at a time, and refuses some while replicas
// may be running.
func (f *fleet) migrateDown(schema int) {
	await.Success(f.T, 2*time.Minute, func() error {
		if f.schemaVersion() == schema { // the release may have today's schema
			return nil
		}

		out, err := servicetest.Command(f.T, []string{"TXSVC_DATABASE_URL=" + f.DatabaseURL}, "migrate", "down")
		if got := f.schemaVersion(); got != schema {
			return fmt.Errorf("got schema %d, want %d: %s, %v", got, schema, out, err)
		}
		return nil
	})
}

func (f *fleet) schemaVersion() int {
	return f.Value(`SELECT max(version_id) FROM txsvc.migrations_core`)
}

// compareAnswers asks for each stored transaction, and expects its first
// answer. The load waits meanwhile.
func (f *fleet) compareAnswers(again func(storedAnswer) (*http.Response, error)) {
	f.balancer.Lock()
	defer f.balancer.Unlock()
	for _, want := range f.answered() {
		response, err := again(want)
		if err != nil {
			f.T.Fatal(err)
		}

		got, err := servicetest.DecodeAnswer(response)
		sameMessage := got.MessageID == want.MessageID && got.Queue == want.Queue
		sameOutcome := got.State == want.State && bytes.Equal(got.Result, want.Result)
		if err != nil || !sameMessage || !sameOutcome {
			f.T.Fatalf("got %s, %v, want %s", got.Raw, err, want.Raw)
		}
	}
}
