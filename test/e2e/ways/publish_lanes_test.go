package ways

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestPublishRoutedByProperty: for a published or scheduled message, header:NAME
// reads the property of that name, in any letter case.
func TestPublishRoutedByProperty(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {selector: {type: lanes, by: 'header:X-Lane', "+
		"lanes: {canary: {queues: [1]}, default: {queues: [0]}}}}}\n", e.Topic))
	e.Start().Ready()
	e.AwaitTopic()

	e.Exec(fmt.Sprintf(`SELECT
		txsvc.publish('%[1]s', 'k', 'exact', properties => '{"X-Lane": "canary", "X-LANE": "default"}'),
		txsvc.publish('%[1]s', 'k', 'lower', properties => '{"x-lane": "canary"}'),
		txsvc.publish('%[1]s', 'k', 'other', properties => '{"lane": "canary"}'),
		txsvc.publish('%[1]s', 'k', 'none'),
		txsvc.schedule('%[1]s', 'k', 'scheduled', interval '1 ms', properties => '{"X-LANE": "canary"}')`, e.Topic))

	want := map[string]int{"exact": 1, "lower": 1, "scheduled": 1, "other": 0, "none": 0}
	got := make(map[string]int)
	await.True(t, servicetest.RecoverLimit, "all messages are visible", func() bool {
		for _, copies := range e.Visible() {
			got[string(copies[0].Body)] = int(copies[0].QueueID)
		}
		return len(got) == len(want)
	})

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("queues (-want +got):\n%s", diff)
	}
}
