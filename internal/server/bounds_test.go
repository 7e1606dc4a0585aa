package server

import "testing"

func TestPoolURL(t *testing.T) {
	for url, want := range map[string]string{
		"postgres://db/shop":                   "postgres://db/shop?pool_max_conns=8",
		"postgresql://db/shop?sslmode=require": "postgresql://db/shop?sslmode=require&pool_max_conns=8",
		"host=db dbname=shop":                  "host=db dbname=shop pool_max_conns=8",
		"postgres://db/shop?pool_max_conns=20": "postgres://db/shop?pool_max_conns=20",
		"host=db pool_max_conns = 20":          "host=db pool_max_conns = 20",
		"host=db dbname=pool_max_conns":        "host=db dbname=pool_max_conns pool_max_conns=8",
	} {
		if got := (loadLimits{PoolMaxConns: 8}).PoolURL(url); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := (loadLimits{}).PoolURL(url); got != url {
			t.Errorf("without the setting: got %q, want %q", got, url)
		}
	}
}
