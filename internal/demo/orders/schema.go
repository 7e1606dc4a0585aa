package orders

import (
	_ "embed"
	stdjson "encoding/json"
	"encoding/json/v2"
	"strings"
	"unicode/utf8"

	"github.com/txsvc/txsvc"
)

//go:embed order.json
var schema []byte

// Schema returns order.json. It refuses everything that the constraints of the
// tables would refuse, except a reference that exists already.
func (Handler) Schema() txsvc.Schema { return txsvc.Schema{JSON: schema, Parse: parse} }

// parse is the fast path for valid orders. It returns false for every order
// that the schema refuses. The service then validates against the schema, which
// lists all mistakes but costs ten times as much.
func parse(payload stdjson.RawMessage) (any, bool) {
	order := new(Order)
	if json.Unmarshal(payload, order) != nil || len(order.Items) == 0 {
		return nil, false
	}

	if !isText(order.Customer, 1) || !isText(order.Reference, 0) || !isCurrency(order.Currency) {
		return nil, false
	}

	for _, item := range order.Items {
		hasAmount := item.AmountMinor != nil && *item.AmountMinor >= 0
		if !isText(item.SKU, 1) || item.Quantity < 1 || !hasAmount {
			return nil, false
		}
	}

	return order, true
}

func isText(s string, least int) bool {
	n := utf8.RuneCountInString(s)
	return n >= least && n <= 255 && strings.IndexByte(s, 0) < 0
}

func isCurrency(s string) bool {
	return len(s) == 3 && strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == ""
}
