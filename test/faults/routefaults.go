package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// routeFaults change which brokers the service knows.
var routeFaults = []fault{
	{
		name:   "broker-gone",
		about:  "SIGKILL of a broker that is then declared gone for good, and comes back after all",
		proves: true,
		heavy:  true,
		draw:   brokerGone,
	},
	{
		name:   "nameservers-disagree",
		about:  "one of two name servers does not know a broker, and a replica starts while the other one is away",
		proves: true,
		draw:   nameserversDisagree,
	},
}

func eachBroker() (parts []string) {
	for i := range brokerCount {
		parts = append(parts, partBroker(i))
	}
	return parts
}

// operateTimeout is how long an operator's request may take after the last fault.
// Faults that follow each other can keep the database away for longer.
const operateTimeout = time.Minute

// operate sends an operator's request to one replica after another until one
// has carried it out.
func (w *world) operate(ctx context.Context, path string) (answer []byte, err error) {
	n := 0
	err = w.active.awaitRecovery(ctx, operateTimeout, func() error {
		n++
		answer, err = post(ctx, w.replicas[n%replicaCount].url()+path, `{"dry_run": false, "reason": "fault"}`)

		// An earlier try can have taken the broker back, and lost its answer.
		if n > 1 && strings.HasSuffix(path, "/back") && bytes.Contains(answer, []byte(`"code":"not_found"`)) {
			return nil
		}
		return err
	})
	return answer, err
}

func post(ctx context.Context, url, body string) ([]byte, error) {
	return postWithTimeout(ctx, 10*time.Second, url, body)
}

func postWithTimeout(ctx context.Context, limit time.Duration, url, body string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %d %s", url, response.StatusCode, answer)
	}
	return answer, err
}

// brokerGone kills a broker under load, and retires it, so that its messages go
// to the other broker. The dead broker is restarted when no message waits for
// it any more.
func brokerGone(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	before := between(r, time.Second, 5*time.Second)
	name := devstack.BrokerName(i)

	return event{
		detail:   fmt.Sprintf("%s, declared gone after %s", name, before),
		reserves: eachBroker(),
		length:   before + 15*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			detached := context.WithoutCancel(ctx)
			w.stack.Broker(i).Kill()
			pause.For(ctx, before)
			if err := w.countStranded(detached, name); err != nil {
				return "", err
			}

			answer, err := w.operate(detached, "/v1/brokers/"+name+"/gone")
			if err != nil {
				return "", err
			}
			var reply struct{ Messages int }
			if err := json.Unmarshal(answer, &reply); err != nil {
				return "", err
			}

			err = w.active.awaitRecovery(detached, settleTimeout, func() error {
				waiting := 0
				err := w.db.QueryRow(detached, `SELECT count(*) FROM txsvc.transactions
					WHERE delivery = 'pending' AND broker = $1`, name).Scan(&waiting)
				if err == nil && waiting > 0 {
					err = fmt.Errorf("%d messages still wait for %s", waiting, name)
				}
				return err
			})
			if err != nil {
				return "", err
			}

			if err := w.startBroker(i); err != nil {
				return "", err
			}
			pause.For(ctx, 2*time.Second) // the broker is back, but still retired, so it gets no messages
			if _, err := w.operate(detached, "/v1/brokers/"+name+"/back"); err != nil || reply.Messages == 0 {
				return "", err
			}
			return fmt.Sprintf("%d messages waited", reply.Messages), nil
		},
	}
}

// linkSecondNameserver is the link to the second name server. It leads to the
// same process as the first one, but its proxy can hide a broker's master.
const linkSecondNameserver = "other name server"

// hideMaster turns a broker's master (id 0) into a slave (id 9) in a name server's
// reply, so that the broker has no usable queues. addr is the master's address
// as the proxy has rewritten it.
func hideMaster(body []byte, addr string) []byte {
	for _, quote := range []string{`"`, ``} {
		body = bytes.ReplaceAll(body, []byte(quote+`0`+quote+`:"`+addr+`"`), []byte(quote+`9`+quote+`:"`+addr+`"`))
	}
	return body
}

// agreeTimeout is how long the replicas may take to choose the same queues again.
// It is longer than a replica caches a topic's route.
const agreeTimeout = 20 * time.Second

// nameserversDisagree hides a broker in the answers of the second name server,
// and restarts a replica that cannot reach the first one. When the first one is
// back, all replicas have to send each key to the same queue.
func nameserversDisagree(r *rand.Rand) event {
	replica := r.IntN(replicaCount)
	i := r.IntN(brokerCount)
	away := between(r, time.Second, 6*time.Second)
	name := devstack.BrokerName(i)

	holds := append(eachReplica(partReplica), eachBroker()...)
	for n := range replicaCount {
		holds = append(holds, partLink(n, linkNameserver), partLink(n, name))
	}

	return event{
		detail:   fmt.Sprintf("%s is hidden, replica-%d starts, %s", name, replica, away),
		reserves: append(holds, partNameserver),
		length:   away + 12*time.Second,
		run: func(ctx context.Context, w *world) (proof string, err error) {
			detached := context.WithoutCancel(ctx)
			for _, r := range append(slices.Clone(w.replicas), w.shop) {
				r.hidden.Store(&name)
				defer r.hidden.Store(nil)
			}

			started := w.replicas[replica]
			started.links[linkNameserver].Refuse()
			started.kill()
			err = started.start(detached)
			pause.For(ctx, away)
			smaller, _ := w.queueOf(detached, started, "1")
			started.links[linkNameserver].Heal()
			if err != nil {
				return "", err
			}

			proof = fmt.Sprintf("it chose among %d queues, and then as the others did", smaller.Queues)
			return proof, retry(detached, agreeTimeout, func() error { return w.checkAgreement(detached) })
		},
	}
}

type routePreview struct {
	Queue struct {
		Broker string
		ID     int
	}
	Queues int
}

func (w *world) queueOf(ctx context.Context, r *replica, key string) (p routePreview, err error) {
	answer, err := post(ctx, r.url()+"/v1/routes/preview", fmt.Sprintf(`{"kind": "half", "shard_key": %q}`, key))
	if err != nil {
		return p, err
	}
	return p, json.Unmarshal(answer, &p)
}

// checkAgreement returns an error if two replicas send a key to different
// queues, or if a replica does not know all queues.
func (w *world) checkAgreement(ctx context.Context) error {
	route, err := w.mq.RefreshRoute(ctx, "faults-half")
	if err != nil {
		return err
	}

	all := 0
	for _, q := range route.Queues {
		all += q.Usable()
	}

	for n := range 40 {
		key := fmt.Sprint("key-", n)
		want, err := w.queueOf(ctx, w.replicas[0], key)
		if err != nil {
			return err
		}
		for _, r := range w.replicas {
			if got, err := w.queueOf(ctx, r, key); err != nil || got != want || got.Queues != all {
				return fmt.Errorf("%s: %s says %+v (%w), %s %+v", key, r.name, got, err, w.replicas[0].name, want)
			}
		}
	}
	return nil
}
