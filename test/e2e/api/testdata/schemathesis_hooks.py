"""What openapi.yaml says in words only, because JSON Schema has no form for it. Requests that are wrong on purpose stay as they are."""

import schemathesis
from schemathesis.generation import GenerationMode

ORDER = {"customer": "acme", "currency": "EUR", "items": [{"sku": "A-1", "quantity": 2, "amount_minor": 1250}]}


@schemathesis.hook
def before_call(context, case, kwargs):
    if case.meta is None or case.meta.generation.mode != GenerationMode.POSITIVE:
        return
    # A cursor is one that a list has given out.
    if case.query:
        case.query.pop("cursor", None)
    # A cancellation without a body has its reason in the header.
    if case.path.endswith("/cancel") and not isinstance(case.body, dict):
        case.headers["X-Audit-Reason"] = "a test"
    body = case.body
    if not isinstance(body, dict):
        return
    # An id in the body and one in the header have to be the same.
    if "Idempotency-Key" in (case.headers or {}):
        body.pop("id", None)
    # Where the body names the kind, there is one of that name, and the payload is one for it.
    if case.path == "/v1/transactions":
        body["kind"], body["payload"] = "order.create", ORDER
    # The total of an order fits into 64 bits.
    if case.path == "/v1/orders" and isinstance(body.get("payload"), dict):
        for item in body["payload"].get("items", []):
            item["quantity"], item["amount_minor"] = min(item["quantity"], 10**6), min(item["amount_minor"], 10**6)
    # A message goes to a topic of the configuration, within three days, or with a delay level that the broker has.
    if case.path == "/v1/messages":
        body["topic"] = "orders"
        if isinstance(body.get("delay_level"), (int, float)):
            body["delay_level"] = min(body["delay_level"], 18)
        if "deliver_at" in body:
            body["deliver_at"] = "2024-05-17T09:30:00Z"
    # The topic exists, a repair has a reason, and a span does not end before it begins.
    if case.path == "/v1/reconciliations":
        if "topic" in body:
            body["topic"] = "orders"
        if body.get("repair"):
            body.setdefault("reason", "a test")
        if "until" in body and "since" in body:
            body["until"] = body["since"]
    if case.path == "/v1/dead-letters/replays" and "until" in body and "since" in body:
        body["until"] = body["since"]
    # A tag is one that consumers can subscribe to.
    for message in [body, *(body.get("batch") or [])]:
        tag = message.get("tag") if isinstance(message, dict) else None
        if isinstance(tag, str) and (tag.strip() != tag or tag == "*" or "||" in tag or len(tag.encode()) > 127):
            message["tag"] = "created"
