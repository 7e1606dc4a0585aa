package selector

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(stacktest.With(m)) }

// Compares java_hash with the class of the RocketMQ client itself, from the Maven artifacts that the stack uses.
func TestJavaHashEqualsTheJavaClient(t *testing.T) {
	cases := javaCases(javaKeys)
	classpath := stacktest.Shared(t).Classpath
	compareWithJava(t, cases, askJava(t, cases, "-cp", classpath, "testdata/JavaHash.java", "client"))
}
