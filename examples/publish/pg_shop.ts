// Places an order with node-postgres: tsc && node pg_shop.js postgresql://USER:PASSWORD@HOST:PORT/DATABASE
import pg from "pg";

async function publish(db: pg.ClientBase, topic: string, key: string | bigint, body: unknown): Promise<void> {
  if (body instanceof Uint8Array) await db.query("select txsvc.publish($1, $2, $3::bytea)", [topic, String(key), Buffer.from(body)]);
  else await db.query("select txsvc.publish($1, $2, $3::text)", [topic, String(key), JSON.stringify(body)]);
}

async function commit(db: pg.ClientBase): Promise<void> {
  const { command } = await db.query("commit");
  if (command !== "COMMIT") throw new Error("a caught error has aborted the transaction");
}

async function placeOrder(pool: pg.Pool, id: string, customer: string, total: number): Promise<void> {
  const db = await pool.connect(); // pool.query could take another connection for each statement
  try {
    await db.query("begin");
    await db.query("insert into shop_order (id, customer, total) values ($1, $2, $3)", [id, customer, total]);
    await publish(db, "orders", customer, { order: id });
    if (total < 0) throw new RangeError("an order is not negative");
    await commit(db);
  } catch (error) {
    await db.query("rollback"); // rolls back both the order and its message
    throw error;
  } finally {
    db.release();
  }
}

const pool = new pg.Pool({ connectionString: process.argv[2] });
const db = await pool.connect();
await db.query("begin");
await publish(db, "ordrs", "customer-7", {}).catch(() => undefined);
if (await commit(db).then(() => true, () => false)) throw new Error("an aborted transaction reported success");

await placeOrder(pool, "pg", "customer-7", 900);
await placeOrder(pool, "pg-refused", "customer-7", -1).catch((error: unknown) => {
  if (!(error instanceof RangeError)) throw error;
});
await publish(db, "orders", 1541815603606036481n, [{ a: 1 }]);
await publish(db, "orders", "customer-7", new Uint8Array([8, 1, 0, 255]));
db.release();
await pool.end();
