// Command profiled is cmd/txsvc with another address for CPU profiles,
// PROFILE_LISTEN. The benchmark uses it for its flag -profile.
package main

import (
	"log"
	"net/http"
	_ "net/http/pprof" //nolint:gosec // on a loopback address of the benchmark
	"os"

	"github.com/txsvc/txsvc"
	"github.com/txsvc/txsvc/internal/demo/orders"
)

func main() {
	go func() {
		log.Println(http.ListenAndServe(os.Getenv("PROFILE_LISTEN"), nil)) //nolint:gosec // only the benchmark connects
	}()

	txsvc.Main(txsvc.WithHandler("orders", orders.Handler{}))
}
