package cli

import (
	"reflect"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/cli/doctor"
)

// TestProductionSettings only parses the addresses, and connects to none.
func TestProductionSettings(t *testing.T) {
	t.Parallel()
	const localDatabase = "postgres://127.0.0.1/shop?sslmode=disable"

	for name, tc := range map[string]struct {
		database string
		change   func(c *doctorCommand)
		want     doctor.Settings
	}{
		"one host":    {localDatabase, func(*doctorCommand) {}, doctor.Settings{}},
		"Unix socket": {"host=/run/postgresql", func(*doctorCommand) {}, doctor.Settings{}},
		"verify-full": {"postgres://db.example.com/shop?sslmode=verify-full", func(*doctorCommand) {}, doctor.Settings{}},
		"verify-ca":   {"postgres://db.example.com/shop?sslmode=verify-ca", func(*doctorCommand) {}, doctor.Settings{}},
		"optional TLS": {
			"postgres://db.example.com/shop?sslmode=prefer", func(*doctorCommand) {},
			doctor.Settings{Unprotected: []string{"PostgreSQL"}},
		},
		"remote name server": {
			localDatabase, func(c *doctorCommand) { c.Nameservers = []string{"mq.example.com:9876"} },
			doctor.Settings{Unprotected: []string{"RocketMQ"}},
		},
		"proxy with TLS": {localDatabase, func(c *doctorCommand) {
			c.Proxy = "mq.example.com:8081"
			c.BrokerTLSCA = "ca.pem"
		}, doctor.Settings{}},
		"open to all": {localDatabase, func(c *doctorCommand) {
			c.Listen = ":8080"
			c.Insecure = true
		}, doctor.Settings{Unauthenticated: true, Unprotected: []string{"HTTP clients"}}},
		"keys and TLS": {localDatabase, func(c *doctorCommand) {
			c.Listen = ":8080"
			c.APIKeysFile = "keys.yaml"
			c.TLSCert = "cert.pem"
		}, doctor.Settings{}},
	} {
		database, err := pgconn.ParseConfig(tc.database)
		if err != nil {
			t.Fatal(err)
		}

		var c doctorCommand
		c.Listen = "127.0.0.1:8080"
		c.Nameservers = []string{"127.0.0.1:9876"}
		tc.change(&c)

		if got := c.productionSettings(database); !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}
