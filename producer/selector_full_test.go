//go:build full || long

package producer_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// JavaHash picks the same queues as Java's SelectMessageQueueByHash.
func TestJavaHashEqualsJava(t *testing.T) {
	t.Parallel()

	stack := stacktest.Shared(t)
	s := newShop(t, stack.Nameservers, &listener{execute: answerWithArg})
	keys := make([]string, 400)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s-%d", []string{"customer", "größe", "東京", "🚚", "polygenelubricants"}[i%5], i/5)
	}

	java := await.Command(t, "java", append([]string{
		"-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8", "-Dsun.jnu.encoding=UTF-8", "-cp", stack.Classpath,
		"../test/e2e/promises/testdata/OrderProducer.java", strings.Join(stack.Nameservers, ";"), s.topic,
	}, keys...)...)
	java.Env = append(java.Environ(), "HOME="+t.TempDir(), "LC_ALL=C.UTF-8") // where the client writes its log
	out, err := java.CombinedOutput()
	if err != nil {
		t.Fatalf("the producer in Java: %v\n%s", err, out)
	}

	queues := make(map[string]producer.Queue)
	for line := range strings.Lines(string(out)) {
		var key string
		var q producer.Queue
		if n, _ := fmt.Sscanf(line, "sent %s %s %d", &key, &q.Broker, &q.ID); n == 3 {
			queues[key] = q
		}
	}
	if len(queues) != len(keys) {
		t.Fatalf("the producer in Java sent %d of %d messages:\n%s", len(queues), len(keys), out)
	}

	used := make(map[producer.Queue]bool)
	for _, key := range keys {
		r, err := s.SendInTransaction(t.Context(), s.message(key), producer.JavaHash(), key, producer.Rollback)
		if err != nil || r.Queue != queues[key] {
			t.Errorf("%s: got queue %s (%v), Java picks %s", key, r.Queue, err, queues[key])
		}
		used[r.Queue] = true
	}

	if len(used) != 4 {
		t.Errorf("the keys reach %d queues, want all 4", len(used))
	}
}
