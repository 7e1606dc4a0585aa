// Places an order with Postgres.js: tsc && node postgres_shop.js postgresql://USER:PASSWORD@HOST:PORT/DATABASE
import postgres from "postgres";

async function publish(sql: postgres.TransactionSql, topic: string, key: string | bigint, body: unknown): Promise<void> {
  if (body instanceof Uint8Array) await sql`select txsvc.publish(${topic}, ${String(key)}, ${body}::bytea)`;
  else await sql`select txsvc.publish(${topic}, ${String(key)}, ${JSON.stringify(body)}::text)`;
}

async function placeOrder(db: postgres.Sql, id: string, customer: string, total: number): Promise<void> {
  await db.begin(async (sql) => {
    await sql`insert into shop_order (id, customer, total) values (${id}, ${customer}, ${total})`;
    await publish(sql, "orders", customer, { order: id });
    if (total < 0) throw new RangeError("an order is not negative"); // rolls back both the order and its message
  });
}

const db = postgres(process.argv[2] ?? "");
const careless = db.begin(async (sql) => {
  await publish(sql, "ordrs", "customer-7", {}).catch(() => undefined);
});
if (await careless.then(() => true, () => false)) throw new Error("an aborted transaction reported success");

await placeOrder(db, "postgres", "customer-7", 900);
await placeOrder(db, "postgres-refused", "customer-7", -1).catch((error: unknown) => {
  if (!(error instanceof RangeError)) throw error;
});
await db.begin(async (sql) => {
  await publish(sql, "orders", 1541815603606036481n, [{ a: 1 }]);
  await publish(sql, "orders", "customer-7", new Uint8Array([8, 1, 0, 255]));
});
await db.end();
