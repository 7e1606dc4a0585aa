// Package api tests keys, tenants, TLS, refusals, traces and the Go client.
package api

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }
