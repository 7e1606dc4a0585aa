//go:build long

package releases

import (
	"archive/zip"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const (
	springGroup   = "io/github/txsvc"
	springVersion = "0.1.0" // in a clone
)

// TestInstallSpring installs the library in each way of docs/install.md. Then a
// project outside the checkout publishes a message with it.
func TestInstallSpring(t *testing.T) {
	dist := releaseFiles(t, "PARTS=spring")

	t.Run("from a clone", func(t *testing.T) {
		r := newMavenReader(t)
		r.clone()
		r.run("txsvc", installStep(t, "on-your-machine", 0))
		r.publishFromSpring("m2", springVersion, "")
	})

	t.Run("from a release", func(t *testing.T) {
		r := newMavenReader(t)
		r.download(dist)
		r.run(".", installStep(t, "on-your-machine", 1))
		r.publishFromSpring("m2", releaseVersion, "")
	})

	t.Run("for a team", func(t *testing.T) {
		r := newMavenReader(t)
		r.download(dist)

		url := "file://" + r.home + "/team"
		r.set("MAVEN_URL=" + url)
		r.run(".", installStep(t, "for-your-team", 0))

		deployed := r.libraryPath("team", releaseVersion)
		assertJarHas(t, deployed+"-sources.jar", springGroup+"/spring/TxsvcTemplate.java")
		assertJarHas(t, deployed+"-javadoc.jar", springGroup+"/spring/TxsvcInbox.html")

		r.publishFromSpring("team", releaseVersion,
			"<repositories><repository><id>team</id><url>"+url+"</url></repository></repositories>")
	})
}

// newMavenReader returns a reader whose local Maven repository, m2, has all that
// this machine has downloaded, but no version of the library.
func newMavenReader(t *testing.T) *reader {
	t.Helper()
	r := newReader(t)

	r.run("m2", `shopt -s nullglob
		for dir in . io io/github; do
			mkdir -p $dir
			for path in "$HOME/.m2/repository/$dir"/*; do
				case $dir/${path##*/} in
					./io | io/github | `+springGroup+`) ;;
					*) ln -s "$path" $dir ;;
				esac
			done
		done`)
	r.set("MAVEN_OPTS=-Dmaven.repo.local="+r.home+"/m2", "JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")

	return r
}

// libraryPath returns the path of the library in a repository, without ".jar".
func (r *reader) libraryPath(repository, version string) string {
	return filepath.Join(r.home, repository, springGroup, "txsvc-spring", version, "txsvc-spring-"+version)
}

// publishFromSpring runs clients/spring/first with a version of the library, and
// with further elements in its pom. Its message must become visible.
func (r *reader) publishFromSpring(repository, version, elements string) {
	t := r.t
	t.Helper()

	// Maven would ask Maven Central for a missing library, so stop before that.
	assertJarHas(t, r.libraryPath(repository, version)+".jar", "txsvc/inbox.sql")

	project := e2e.CopyProject(t, "first")
	e2e.AssertHasCode(t, project+"/pom.xml", e2e.Fenced(t, "docs/install.md#the-dependency", "xml")[0])
	pom, err := os.ReadFile(project + "/pom.xml")
	if err != nil {
		t.Fatal(err)
	}
	r.run("shop", `cp -r "`+project+`/src" .`)
	r.write("shop/pom.xml", strings.NewReplacer(springVersion, version, "</project>", elements+"</project>").Replace(string(pom)))

	e := servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stacktest.Shared(t).Nameservers)
	e.Config = e.WriteConfig("topics: {" + e.Topic + ": {}}\n")
	e.Start().Ready()
	e.AwaitTopic()

	_, url := e2e.JDBC(t, e.DatabaseURL)
	r.set("SPRING_DATASOURCE_URL="+url, "TOPIC="+e.Topic)
	out := r.run("shop", "mvn --batch-mode --quiet spring-boot:run")

	published := regexp.MustCompile(`(?m)^published (\S+)$`).FindStringSubmatch(out)
	if published == nil {
		t.Fatalf("got no id of a message:\n%s", out)
	}
	if got := string(e.AwaitOneMessage(published[1]).Body); got != "order-1" {
		t.Errorf("got the body %q, want order-1", got)
	}
}

func assertJarHas(t *testing.T, path, file string) {
	t.Helper()
	jar, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = jar.Close() }()

	if _, err := fs.Stat(jar, file); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}
