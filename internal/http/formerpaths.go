package http

import (
	"net/http"
	"strings"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/api"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// orFormerPath answers the requests that no route takes. refuse returns their
// error. A kind may have had the path under an earlier configuration, so a
// repeated transaction gets its stored answer instead.
func (g *guard) orFormerPath(refuse reply.Handler, apps *api.Handlers, limits routeLimits) http.HandlerFunc {
	refused := g.answer(refuse)
	replayed := g.handle(access.ScopeSubmit, apps.SubmitAtFormerPath(refuse), limits)

	return func(w http.ResponseWriter, r *http.Request) {
		if g.mayRepeatTransaction(r) {
			replayed(w, r)
		} else {
			refused(w, r)
		}
	}
}

// mayRepeatTransaction reports whether a kind could have had the request's path,
// and the request's key may submit transactions or cannot be checked now.
func (g *guard) mayRepeatTransaction(r *http.Request) bool {
	path := r.URL.Path
	if r.Method != http.MethodPost || !strings.HasPrefix(path, "/v1/") || txn.ReservedPath(path) != "" {
		return false
	}

	p, err := g.Access.Identify(r)
	if err != nil {
		return txn.CodeOf(err) == txn.CodeKeysUnavailable
	}
	return p.May(access.ScopeSubmit)
}
