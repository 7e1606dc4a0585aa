package listener_test

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/txn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestServeTellsWhyItEnded(t *testing.T) {
	socket, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // a test
	if err != nil {
		t.Fatal(err)
	}
	socket.Close()

	server := listener.NewServer(http.NotFoundHandler(), listener.Transport{}, slog.New(slog.DiscardHandler),
		txn.DefaultTiming(), nil)
	err = listener.Serve(t.Context(), server, socket, listener.Stop{Timeout: time.Second})
	if !errors.Is(err, net.ErrClosed) {
		t.Errorf("got %v, want net.ErrClosed", err)
	}
}

func TestServerIsBounded(t *testing.T) {
	timing := txn.DefaultTiming()
	kind := &txn.Kind{Timeout: time.Minute}

	s := listener.NewServer(http.NotFoundHandler(), listener.Transport{}, slog.New(slog.DiscardHandler), timing,
		[]*txn.Kind{kind})

	longest := timing.Stages(kind).Total()
	allSet := s.ReadHeaderTimeout > 0 && s.IdleTimeout > 0 && s.MaxHeaderBytes > 0
	longEnough := s.ReadTimeout > longest && s.WriteTimeout > longest
	if !allSet || !longEnough {
		t.Errorf("got %+v, want every bound set, and those of the answer above the %s that a request may take",
			s, longest)
	}
}
