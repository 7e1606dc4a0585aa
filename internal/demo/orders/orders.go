// Package orders is an example of a local transaction in Go, which ships with
// the service: it stores an order with its items in one round trip. Like a
// user's handler, it uses only the module's root package.
package orders

import (
	stdjson "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"math"
	"math/big"
	"strconv"

	"github.com/txsvc/txsvc"
)

// Order is the payload; order.json is its schema. Amounts are in minor units of
// the currency (cents). The payload may have further members for the consumers
// of the message.
type Order struct {
	Customer  string `json:"customer"`
	Currency  string `json:"currency"`  // ISO 4217, three capital letters
	Reference string `json:"reference"` // the customer's own number, unique for the customer; optional
	Items     []Item `json:"items"`
}

// Item is one line of an order.
type Item struct {
	SKU         string   `json:"sku"`
	Quantity    Integer  `json:"quantity"`
	AmountMinor *Integer `json:"amount_minor"` // price per unit
}

// Integer is a whole number in any form that JSON Schema accepts as an integer,
// such as 2, 2.0 and 2e0.
type Integer int64

// UnmarshalJSONFrom reads the number. It returns an error if the number is not
// whole or does not fit into 64 bits.
func (i *Integer) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	value, err := dec.ReadValue()
	if err != nil {
		return err
	}

	if n, err := strconv.ParseInt(string(value), 10, 64); err == nil {
		*i = Integer(n)
		return nil
	}

	number, ok := new(big.Rat).SetString(string(value)) // strictjson has limited the length and the exponent
	isInteger := ok && value.Kind() == '0' && number.IsInt()
	if !isInteger || !number.Num().IsInt64() {
		return fmt.Errorf("%s is no integer of at most 64 bits", dec.StackPointer())
	}
	*i = Integer(number.Num().Int64())

	return nil
}

type result struct {
	OrderID    string `json:"order_id"`
	TotalMinor int64  `json:"total_minor"`
	Currency   string `json:"currency"`
	Items      int    `json:"items"`
}

// Handler stores orders. Its schema refuses wrong payloads before anything is
// changed (400). A constraint of the table refuses a reference that exists
// already (422), because only the database can know that.
type Handler struct{}

var _ txsvc.SchemaHandler = Handler{}

const (
	insertOrder = `INSERT INTO orders (id, customer, currency, total_minor, reference)
		VALUES ($1, $2, $3, $4, nullif($5, ''))`
	insertItems = `INSERT INTO order_items (order_id, line, sku, quantity, amount_minor)
		SELECT $1, line, sku, quantity, amount_minor
		FROM unnest($2::text[], $3::bigint[], $4::bigint[]) WITH ORDINALITY AS item (sku, quantity, amount_minor, line)`
)

// Plan returns the two inserts. The result in the answer is {"order_id",
// "total_minor", "currency", "items"}. The order has the id of the transaction.
func (Handler) Plan(in txsvc.Input) (txsvc.Plan, error) {
	order, parsed := in.Parsed.(*Order)
	if !parsed { // the kind has its own schema, so parse has not run
		order = new(Order)
		// The service has refused duplicate names, and a second search would cost memory.
		if err := json.Unmarshal(in.Payload, order, jsontext.AllowDuplicateNames(true)); err != nil {
			return txsvc.Plan{}, fmt.Errorf("decoding an order that was checked: %w", err)
		}
	}

	skus := make([]string, len(order.Items))
	quantities := make([]int64, len(order.Items))
	amounts := make([]int64, len(order.Items))
	var total int64
	for i, item := range order.Items {
		if item.AmountMinor == nil { // only possible if the kind has its own schema
			return txsvc.Plan{}, txsvc.Invalid(txsvc.FieldError{
				Pointer: fmt.Sprintf("/payload/items/%d/amount_minor", i),
				Message: "is required",
			})
		}

		skus[i] = item.SKU
		quantities[i] = int64(item.Quantity)
		amounts[i] = int64(*item.AmountMinor)

		sum, ok := addProduct(total, quantities[i], amounts[i])
		if !ok {
			return txsvc.Plan{}, txsvc.Invalid(txsvc.FieldError{
				Pointer: fmt.Sprintf("/payload/items/%d", i),
				Message: "the order's total is out of range",
			})
		}
		total = sum
	}

	encoded, err := json.Marshal(result{
		OrderID:    in.ID,
		TotalMinor: total,
		Currency:   order.Currency,
		Items:      len(order.Items),
	})

	return txsvc.Plan{
		Statements: []txsvc.Statement{
			{SQL: insertOrder, Args: []any{in.ID, order.Customer, order.Currency, total, order.Reference}},
			{SQL: insertItems, Args: []any{in.ID, skus, quantities, amounts}},
		},
		Result: stdjson.RawMessage(encoded),
	}, err
}

// addProduct returns total + quantity*amount. It returns false if the product
// or the sum does not fit into an int64.
func addProduct(total, quantity, amount int64) (int64, bool) {
	if quantity == 0 || amount == 0 {
		return total, true
	}

	// The smallest int64 has no positive counterpart, so the division alone
	// would miss its overflow.
	product := quantity * amount
	negatesSmallest := (quantity == -1 && amount == math.MinInt64) || (amount == -1 && quantity == math.MinInt64)
	if product/amount != quantity || negatesSmallest {
		return 0, false
	}

	tooLarge := product > 0 && total > math.MaxInt64-product
	tooSmall := product < 0 && total < math.MinInt64-product
	if tooLarge || tooSmall {
		return 0, false
	}

	return total + product, true
}
