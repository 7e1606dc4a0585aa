package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/verify"
)

var publishFaults = []fault{
	{name: "publish", about: "sessions publish messages in SQL, with rollbacks, savepoints and nested triggers, while a replica, a broker and PostgreSQL are killed", heavy: true, draw: publish},
}

// publishedTopics are the topics for messages that are published in SQL. The value says whether the topic is ordered.
var publishedTopics = map[string]bool{"faults-published": false, "faults-published-ordered": true}

const (
	publishSessions = 32
	// publishAround is how long the sessions publish before the first kill, and after the last repair.
	publishAround = 10 * time.Second
)

// publish kills a replica, a broker and PostgreSQL in random order, while sessions call txsvc.publish. Then it compares the
// committed messages with those that consumers see.
func publish(r *rand.Rand) event {
	kills := []event{replicaKill(r), brokerKill(r), postgresImmediate(r)}
	r.Shuffle(len(kills), func(i, j int) { kills[i], kills[j] = kills[j], kills[i] })
	seed := r.Uint64()
	var details, holds []string
	length := 2 * publishAround
	for _, k := range kills {
		details, holds, length = append(details, k.detail), append(holds, k.holds...), length+k.length
	}
	return event{
		detail: strings.Join(details, "; "), holds: holds, length: length,
		run: func(ctx context.Context, w *world) (string, error) {
			publishing, stop := context.WithCancel(context.WithoutCancel(ctx))
			defer stop()
			var report *verify.PublishReport
			checked := make(chan error, 1)
			go func() {
				var topics []string
				for topic := range publishedTopics {
					topics = append(topics, topic)
				}
				stack := verify.Stack{DatabaseURL: w.stack.EitherURL(), Broker: verify.Broker{Nameservers: w.stack.Nameservers()}}
				load := verify.PublishLoad{Run: fmt.Sprintf("p%x", seed), Seed: seed, Sessions: publishSessions, Duration: time.Hour, Keys: 200, Topics: topics, Triggers: true}
				var err error
				report, err = verify.Publish(publishing, stack, load, verify.Options{Settle: settleLimit, Linger: 5 * time.Second, Logger: w.log})
				checked <- err
			}()
			wait := time.NewTimer(publishAround)
			defer wait.Stop()
			select {
			case <-wait.C:
			case err := <-checked:
				return "", fmt.Errorf("publishing has ended before its time: %w", err)
			}
			var failed error
			for _, k := range kills {
				_, err := k.run(ctx, w)
				failed = errors.Join(failed, err)
			}
			time.Sleep(publishAround)
			stop()
			if err := errors.Join(failed, <-checked); err != nil {
				return "", err
			}
			if report.Verdict != verify.Proved {
				_ = report.WriteText(os.Stderr)
				return "", fmt.Errorf("messages that were published in SQL: %s", report.Verdict)
			}
			return fmt.Sprintf("%d messages committed, %d rolled back, all right", report.Committed, report.RolledBack), nil
		},
	}
}
