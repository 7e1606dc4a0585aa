package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/verify"
)

var publishFaults = []fault{
	{
		name:   "publish",
		about:  "32 more sessions publish in SQL as fast as they can, while a replica, a broker and PostgreSQL are killed",
		proves: true,
		heavy:  true,
		draw:   publish,
	},
}

// publishedTopics are the topics for messages that are published in SQL. The
// second one is ordered.
var publishedTopics = []string{"faults-published", "faults-published-ordered"}

// quietTopics get a second, thin load of published and scheduled messages. Every
// second one is ordered. They are more than the 16 topics that the service looks up
// one by one, or releases in one batch.
var quietTopics = func() (names []string) {
	for i := range 17 {
		names = append(names, fmt.Sprint("faults-quiet-", i))
	}
	return names
}()

// loadName is the application_name of the sessions that publish, and of the shop.
const loadName = "faults-load"

func publishLoad(run string, seed uint64, sessions int) verify.PublishLoad {
	return verify.PublishLoad{
		Run:       run,
		Seed:      seed,
		Sessions:  sessions,
		Duration:  untilCancelled,
		Keys:      200,
		Topics:    publishedTopics,
		Triggers:  true,
		Schedules: true,
	}
}

// publish lets sessions publish until ctx ends, and then compares their
// messages with those that consumers see.
func (w *world) publish(ctx context.Context, load verify.PublishLoad) publishResult {
	load.KeysMove = w.retires
	options := w.verifyOptions()
	// This check waits once, from the end of the load on. The check of requests
	// begins later, and waits twice.
	options.Settle *= 3

	report, err := verify.Publish(ctx, w.verifyStack(nil, w.writableURL+"&application_name="+loadName), load, options)
	return publishResult{report, err}
}

const (
	publishSessions = 32
	// publishMargin is how long the sessions publish before the first kill, and
	// after the last repair.
	publishMargin = 10 * time.Second
)

// publish kills a replica, a broker and PostgreSQL in random order, while
// sessions call txsvc.publish. Then it compares the committed messages with
// those that consumers see.
func publish(r *rand.Rand) event {
	kills := []event{replicaKill(r), brokerKill(r), postgresImmediate(r)}
	r.Shuffle(len(kills), func(i, j int) { kills[i], kills[j] = kills[j], kills[i] })
	seed := r.Uint64()

	var details []string
	holds := append(eachBroker(), partNameserver) // the sessions begin and end by reading all queues
	length := 2 * publishMargin
	for _, k := range kills {
		details = append(details, k.detail)
		holds = append(holds, k.reserves...)
		length += k.length
	}

	return event{
		detail: strings.Join(details, "; "), reserves: holds, length: length,
		run: func(ctx context.Context, w *world) (string, error) {
			publishing, stop := context.WithCancel(context.WithoutCancel(ctx))
			defer stop()

			var report *verify.PublishReport
			checked := make(chan error, 1)
			go func() {
				published := w.publish(publishing, publishLoad(fmt.Sprintf("p%x", seed), seed, publishSessions))
				report = published.report
				checked <- published.err
			}()

			wait := time.NewTimer(publishMargin)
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

			time.Sleep(publishMargin)
			stop()
			if err := errors.Join(failed, <-checked); err != nil {
				return "", err
			}

			if report.Verdict != verify.Proved {
				_ = report.WriteText(os.Stderr)
				return "", fmt.Errorf("messages that were published in SQL: %s", report.Verdict)
			}
			return fmt.Sprintf("%d messages committed, %d rolled back, all right",
				report.Committed, report.RolledBack), nil
		},
	}
}
