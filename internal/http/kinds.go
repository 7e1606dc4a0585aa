package http

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"
	"time"

	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// listKinds answers with the kinds that the request's principal may use.
func (h *serviceHandlers) listKinds(w http.ResponseWriter, r *http.Request) error {
	kinds := h.allKinds
	if permit.IsRestricted(r.Context()) {
		var err error
		kinds, err = encodeKinds(permit.OwnKinds(r.Context(), h.Kinds), h.Retention)
		if err != nil {
			return err
		}
	}

	reply.Write(w, http.StatusOK, reply.TypeJSON, kinds)
	return nil
}

// kindJSON is the schema Kind of openapi.yaml.
type kindJSON struct {
	Name      string         `json:"name"`
	Path      reply.Optional `json:"path"`
	Topic     string         `json:"topic"`
	Tag       reply.Optional `json:"tag"`
	Selector  string         `json:"selector"`
	Local     txn.Local      `json:"local"`
	HasSchema bool           `json:"has_schema"`
	Schema    jsontext.Value `json:"schema"`
	txn.Options
	IDInKeys   *bool  `json:"id_in_keys,omitzero"`
	ImmunityMS *int64 `json:"immunity_ms"`
	TimeoutMS  int64  `json:"timeout_ms"`
	WindowMS   *int64 `json:"idempotency_window_ms"`
}

type kindsJSON struct {
	Items []kindJSON `json:"items"`
}

// encodeKinds returns the answer to GET /v1/kinds. The retention is how long
// their transactions are kept; 0: for ever.
func encodeKinds(kinds []*txn.Kind, retention time.Duration) ([]byte, error) {
	list := kindsJSON{Items: make([]kindJSON, 0, len(kinds))}
	for _, k := range kinds {
		item := kindJSON{
			Name:      k.Name,
			Path:      reply.Optional(k.Path),
			Topic:     k.Topic,
			Tag:       reply.Optional(k.Tag),
			Selector:  k.Selector.Name(),
			Local:     k.Local,
			HasSchema: k.Schema != nil,
			TimeoutMS: k.Timeout.Milliseconds(),
			Options:   k.Options,
		}

		if k.Schema != nil {
			item.Schema = k.Schema.Document()
		}
		if k.OnlyOwnKeys {
			item.IDInKeys = new(false)
		}
		if k.Immunity > 0 {
			item.ImmunityMS = new(k.Immunity.Milliseconds())
		}
		if retention > 0 {
			item.WindowMS = new(retention.Milliseconds())
		}

		list.Items = append(list.Items, item)
	}

	return json.Marshal(list)
}
