// Package tools has the tests that drive Chromium, Compose and MariaDB. It is a
// module of its own, so that programs that import txsvc do not depend on the Go
// libraries for these tools. `make test-all` installs the tools and runs it.
package tools
