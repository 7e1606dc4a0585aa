//go:build long

package manual

import (
	"testing"
)

// compiledGenerators is like generators, for the languages whose compilers take
// minutes. `.ci/tools --long` installs the tools; $JARS has those for Java.
var compiledGenerators = map[string]string{
	"go": `mkdir api && cp "$PROGRAMS/order.go.txt" main.go && cp "$PROGRAMS/go.mod.txt" go.mod && cp "$PROGRAMS/go.sum.txt" go.sum
		oapi-codegen -generate types,client -package api -o api/api.go openapi.yaml
		go run .`,
	"java": `java -XX:TieredStopAtLevel=1 -jar "$JARS"/openapi-generator-cli-*.jar generate -i openapi.yaml -g java --library native -o . >&2
		rm -r src/test
		find src -name '*.java' > files
		javac -nowarn -proc:none -d out -cp "$JARS/*" @files "$PROGRAMS/Order.java"
		java -cp "out:$JARS/*" Order`,
	"kotlin": `java -XX:TieredStopAtLevel=1 -jar "$JARS"/openapi-generator-cli-*.jar generate -i openapi.yaml -g kotlin -o . >&2
		java -XX:TieredStopAtLevel=1 -cp "$JARS/*" org.jetbrains.kotlin.cli.jvm.K2JVMCompiler -no-stdlib -no-reflect -nowarn \
			-cp "$(printf '%s:' "$JARS"/*.jar)" -d out src/main/kotlin "$PROGRAMS/Order.kt"
		java -cp "out:$JARS/*" OrderKt`,
}

// TestCompiledClientsOfOwnKinds is TestClientsOfOwnKinds for further languages.
func TestCompiledClientsOfOwnKinds(t *testing.T) {
	t.Parallel()
	testGenerators(t, compiledGenerators)
}
