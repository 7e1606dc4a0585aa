// Package e2e tests the service as its users see it. The tests run the real
// binary as a process, send requests over HTTP, and use a real PostgreSQL and a
// real RocketMQ. They read the topics to count the messages that consumers see.
//
// # The promises
//
// A test that proves a promise of docs/guarantees.md begins with the promise's
// word, and so does its file:
//
//	atomic*_test.go       TestAtomic...       visible if and only if committed
//	nothinglost*_test.go  TestNothingLost...  visible whatever dies afterwards
//	once*_test.go         TestOnce...         one message for each transaction
//	routed*_test.go       TestRouted...       in the queue that the answer names
//	ordered*_test.go      TestOrdered...      a key's messages in commit order
//	idempotent_test.go    TestIdempotent...   the same id gets the same answer
//	final*_test.go        TestFinal...        no commit after a rollback
//	truthful*_test.go     TestTruthful...     answers claim only what is known
//	alone*_test.go        TestAlone...        requests are independent
//	bounded*_test.go      TestBounded...      no load exhausts the service
//	catchesup*_test.go    TestCatchesUp...    a backlog ends beside new requests
//
// A promise's test for one subject, such as TestOrderedWhenExternal, stands in
// the file of that subject. To find all tests of a promise, list them by name:
//
//	go test -tags full ./test/e2e -list '^TestOrdered'
//
// # The other files
//
// The other files are named after their subject: a way in (outbox, external,
// publish, schedule, messages), a command (doctor, verify, reconcile), a setup
// (proxied, tls, tenants), or a page of the manual whose examples they run.
//
// The files helpers_*_test.go have the helpers that several subjects share.
// Package servicetest has Env, which gives each test its own database, topic
// and producer group, and starts the service.
//
// A file's build tag says when its tests run; see "Tiers" in CONTRIBUTING.md.
package e2e
