// Runs against a service of which TXSVC_URL and TXSVC_API_KEY tell.
import assert from "node:assert/strict";
import { test } from "node:test";
import { createClient, parse, stringify, type TransactionRequest } from "@txsvc/client";

const baseUrl = process.env["TXSVC_URL"] ?? "http://127.0.0.1:8080";
const txsvc = createClient({ baseUrl, key: process.env["TXSVC_API_KEY"] ?? "" });

const order = (id: string, reference: string): TransactionRequest => ({
  kind: "order.create",
  id,
  shard_key: "ts",
  payload: { customer: "ts", currency: "EUR", reference, items: [{ sku: "tea", quantity: 2, amount_minor: 450 }] },
});

test("an order, the same again, and reading it", async () => {
  const { data, error, response } = await txsvc.POST("/v1/transactions", { body: order("ts/1", "PO-1") });
  assert.equal(error, undefined);
  assert.equal(response.status, 201);
  assert.equal(data?.state, "committed");
  assert.equal(data?.replayed, false);

  const again = await txsvc.POST("/v1/transactions", { body: order("ts/1", "PO-1") });
  assert.equal(again.data?.replayed, true);
  assert.deepEqual(again.data?.queue, data?.queue);

  const read = await txsvc.GET("/v1/transactions/{id}", { params: { path: { id: "ts/1" } } });
  assert.equal(read.data?.id, "ts/1");
  assert.equal(read.data?.queue?.broker, data?.queue?.broker);
});

test("what the business refuses", async () => {
  const { error } = await txsvc.POST("/v1/transactions", { body: order("ts/2", "PO-1") });
  if (error?.code !== "rejected") assert.fail(`got ${error?.code}`);
  const status: 422 = error.status; // the code tells the status, also to the compiler
  assert.equal(status, 422);
  assert.equal(error.final, true);
  assert.match(error.rejection?.constraint ?? "", /reference/);
});

test("another request with the id", async () => {
  const { error } = await txsvc.POST("/v1/transactions", { body: order("ts/1", "PO-2") });
  assert.equal(error?.code, "idempotency_mismatch");
});

test("an id that nobody used", async () => {
  const { data, error } = await txsvc.GET("/v1/transactions/{id}", { params: { path: { id: "ts/none" } } });
  assert.equal(data, undefined);
  assert.equal(error?.code, "not_found");
});

test("all pages of a list", async () => {
  for (const id of ["ts/3", "ts/4"]) await txsvc.POST("/v1/transactions", { body: order(id, id) });
  const ids: string[] = [];
  let cursor: string | null = null;
  do {
    const query: { shard_key: string; state: "committed"; limit: number; cursor?: string } = { shard_key: "ts", state: "committed", limit: 2 };
    if (cursor !== null) query.cursor = cursor;
    const { data, error } = await txsvc.GET("/v1/transactions", { params: { query } });
    if (error) assert.fail(`got ${error.code}`);
    ids.push(...data.items.map((one) => one.id));
    cursor = data.next_cursor;
  } while (cursor !== null);
  assert.deepEqual(ids, ["ts/4", "ts/3", "ts/1"]);
});

test("a batch without a transaction, and where it goes", async () => {
  const topic = process.env["TXSVC_TOPIC"] ?? "orders";
  const { data, error } = await txsvc.POST("/v1/messages", { body: { topic, shard_key: "ts", batch: [{ body: 1 }, { body_base64: "eA==" }] } });
  if (error) assert.fail(`got ${error.code}`);
  assert.equal(data.message_ids.length, 2);
  const preview = await txsvc.POST("/v1/routes/preview", { body: { topic, shard_key: "ts" } });
  assert.deepEqual(preview.data?.queue, data.queue);
});

test("fields that are missing", async () => {
  // @ts-expect-error the compiler knows that shard_key is required
  const { error } = await txsvc.POST("/v1/transactions", { body: { kind: "order.create", payload: {} } });
  if (error?.code !== "invalid_request") assert.fail(`got ${error?.code}`);
  assert.equal(error.errors?.[0]?.pointer, "/shard_key");
});

test("integers beyond 2^53", async () => {
  const exact = createClient({ baseUrl, key: process.env["TXSVC_API_KEY"] ?? "", bigint: true });
  // The long text makes the service answer without a Content-Length.
  for (const text of ['1541815603606036481 \\" 1541815603606036481', "x".repeat(50_000)]) {
    const payload = { id: 1541815603606036481n, list: [-9007199254740993n, 9007199254740991, 1.5, null], text };
    const body = { kind: "echo", id: `echo-${text.length}`, shard_key: "echo", payload };
    const { data, error, response } = await exact.POST("/v1/transactions", { body });
    assert.equal(error, undefined);
    assert.equal(response.status, 201);
    assert.deepEqual(data?.result, { payload, digits: "1541815603606036481" });

    const usual = await txsvc.POST("/v1/transactions", { body });
    assert.deepEqual(usual.data?.result, data?.result);

    // With bigint: false, the same request is sent, and the answer has only numbers.
    const plain = await createClient({ baseUrl, key: process.env["TXSVC_API_KEY"] ?? "", bigint: false }).POST("/v1/transactions", { body });
    assert.equal(plain.data?.replayed, true);
    assert.match(JSON.stringify(plain.data), /"id":1541815603606036500/);
  }
  const { error } = await exact.GET("/v1/transactions/{id}", { params: { path: { id: "ts/none" } } });
  assert.equal(error?.code, "not_found");
});

test("parse and stringify differ from JSON only for large integers", () => {
  const value = { at: new Date(0), gone: undefined, small: 1e-7, large: 1e300, long: 0.1234567890123456, text: '"\\'.repeat(1_000_000) };
  assert.equal(stringify(value), JSON.stringify(value));
  assert.deepEqual(parse(stringify(value)), JSON.parse(JSON.stringify(value)));
});

test("a wrong key", async () => {
  const stranger = createClient({ baseUrl, key: "txsvc_wrong" });
  const { error } = await stranger.GET("/v1/kinds");
  assert.equal(error?.code, "unauthenticated");
});
