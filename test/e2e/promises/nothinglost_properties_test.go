package promises

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestSameMessageOnEachWay: with id_in_keys: false, messages have only the caller's keys.
// Their other properties do not show a batch or a repair.
func TestSameMessageOnEachWay(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, smallLogFiles)
	r := &repairFixture{cuttableBroker: cuttableBroker{e, stack}}
	e.Config = e.WriteConfig(fmt.Sprintf(`topics: {%[1]s: {id_in_keys: false}}
kinds:
  half: {topic: %[1]s, local: {sql: SELECT 1}}
  outbox: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1}}
  ordered: {topic: %[1]s, delivery: outbox, ordered: true, local: {sql: SELECT 1}}
  external: {topic: %[1]s, delivery: outbox, local: {external: {expires_after: 1h}}}`, e.Topic))
	s := e.Start().Ready()

	e.Publish(`'k', 'x', keys => '{order-1}', id => 'alone'`)
	want := commonProperties(e.AwaitOneMessage("alone"))
	if !slices.Contains(want, "KEYS=order-1") || !slices.Contains(want, "MSG_REGION=DefaultRegion") {
		t.Errorf("got %q, want only the caller's key, and the region", want)
	}
	end := r.logEnd()

	for _, kind := range []string{"half", "outbox", "ordered", "external"} {
		request := fmt.Sprintf(`{"kind": %[1]q, "id": %[1]q, "shard_key": "k", "keys": ["order-1"], "payload": 1}`, kind)
		s.MustPost("/v1/transactions", request, http.StatusCreated)
	}
	s.MustPost("/v1/transactions/external/commit", "{}", http.StatusOK)
	e.Exec(fmt.Sprintf(`SELECT txsvc.publish('%[1]s', 'k', 'x', keys => '{order-1}'),
		txsvc.schedule('%[1]s', 'k', 'x', now(), keys => '{order-1}') FROM generate_series(1, 5)`, e.Topic))

	assertAll := func(when string) {
		t.Helper()
		e2e.AwaitNothingUnsent(e)
		for _, copies := range e2e.AwaitMessages(e, 15) {
			if got := commonProperties(copies[0]); !slices.Equal(got, want) {
				t.Errorf("%s, %s: got %q, want %q", copies[0].Properties.Get("TX_ID"), when, got, want)
			}
		}
	}
	assertAll("at first")

	r.awaitCompared(func() { r.cut(end) })
	r.assertLosses("repaired 14")
	assertAll("after the repair")
}

// commonProperties leaves out the values of ids, and the marks of a half message.
func commonProperties(m remoting.Message) (list []string) {
	for _, p := range m.Properties {
		switch p.Name {
		case "TRAN_MSG", "REAL_TOPIC", "REAL_QID":
		case "TX_ID", "TX_KIND", "UNIQ_KEY", "__CRC32#", "__transactionId__":
			list = append(list, p.Name)
		default:
			list = append(list, p.Name+"="+p.Value)
		}
	}
	slices.Sort(list)

	return list
}
