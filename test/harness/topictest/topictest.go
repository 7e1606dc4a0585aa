// Package topictest changes topics for tests.
package topictest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
)

// permInherit has no effect, because the brokers create no topics by themselves.
const permInherit = 1

// Change sets the queues that one broker has for a topic, and waits until the name
// servers list them.
//
// A name server ignores a change whose version it has already seen. That happens if
// the broker registers or changes another topic at the same moment; see
// https://github.com/apache/rocketmq/issues/10438. A broker in turn ignores a
// repeated change, so each further try takes a detour.
func Change(ctx context.Context, mq *remoting.Client, topic string, share remoting.QueueData) error {
	detour := share
	detour.Perm ^= permInherit

	changes := []remoting.QueueData{share}
	return await.Poll(30*time.Second, func() error {
		for _, change := range changes {
			if err := mq.Admin().ChangeTopic(ctx, topic, change); err != nil {
				return err
			}
		}
		changes = []remoting.QueueData{detour, share}

		return checkListed(ctx, mq, topic, share)
	})
}

func checkListed(ctx context.Context, mq *remoting.Client, topic string, share remoting.QueueData) error {
	route, err := mq.RefreshRoute(ctx, topic)
	if err != nil {
		return err
	}

	isListed := slices.ContainsFunc(route.Queues, func(q remoting.QueueData) bool {
		return q.Broker == share.Broker && q.Read == share.Read && q.Write == share.Write && q.Perm == share.Perm
	})
	if !isListed {
		return fmt.Errorf("the name servers list %+v for %s, want %+v", route.Queues, topic, share)
	}

	return nil
}
