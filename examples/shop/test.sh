#!/usr/bin/env bash
# Tests the shop of a running service; see README.md.
set -euo pipefail

post() { # PATH ORDER PAYLOAD
  curl -sS "$TXSVC_URL/v1/$1" -H "Authorization: Bearer $TXSVC_API_KEY" -H 'Content-Type: application/json' \
    -d "{\"shard_key\": \"$2\", \"payload\": $3}"
}

timers() { # ORDER
  txsvc sql "select count(*) || ' in 30 minutes' from txsvc.unsent
    where id = 'due-$1' and deliver_at between now() + interval '20 minutes' and now() + interval '30 minutes'"
}

stock() {
  txsvc sql "select string_agg(sku || '=' || available, ' ' order by sku) || '.' from shop.stock" | tail -n 1
}

expect() { # GOT WANT
  [[ $1 == *"$2"* ]] || { echo "line ${BASH_LINENO[0]}: got $1, want $2" >&2; exit 1; }
}

paid=paid-$$-$RANDOM
unpaid=unpaid-$$-$RANDOM

# A payment cancels the order's timer.
expect "$(post orders "$paid" '{"items": [{"sku": "tea", "quantity": 2}]}')" '"status":"open"'
expect "$(timers "$paid")" '1 in 30 minutes'
expect "$(post payments "$paid" '{"amount_minor": 900}')" '"timer_cancelled":true'
expect "$(timers "$paid")" '0 in 30 minutes'
expect "$(post expirations "$paid" '{}')" '"reason":"not_open"'

# An unpaid order expires, and gives its items back.
before=$(stock)
basket='{"items": [{"sku": "cup", "quantity": 4}, {"sku": "tea", "quantity": 3}, {"sku": "cup", "quantity": 6}]}'
expect "$(post orders "$unpaid" "$basket")" '"status":"open"'
expect "$(stock)" 'cup=0 '
expect "$(post expirations "$unpaid" '{}')" '"state":"committed"'
expect "$(stock)" "$before"
expect "$(post payments "$unpaid" '{"amount_minor": 1350}')" '"reason":"not_open"'

# One missing item refuses the whole basket, which leaves no reservation and no timer.
basket='{"items": [{"sku": "tea", "quantity": 1}, {"sku": "cup", "quantity": 6}, {"sku": "cup", "quantity": 6}]}'
expect "$(post orders large "$basket")" '"reason":"out_of_stock"'
expect "$(post orders empty '{"items": []}')" '"reason":"empty_basket"'
expect "$(stock)" "$before"
expect "$(timers large)" '0 in 30 minutes'
expect "$(post payments large '{"amount_minor": 1}')" '"reason":"no_such_order"'

echo "the shop works"
