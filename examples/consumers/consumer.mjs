// Handles each message once, and the messages of a key in order.
import { createHash } from 'node:crypto';
import pg from 'pg';
import { SimpleConsumer } from 'rocketmq-client-nodejs';

/** @typedef {import('rocketmq-client-nodejs').MessageView} Message */

const group = 'ordered';
const db = new pg.Client(process.env.DATABASE_URL);

/**
 * Your code takes the place of this function. Await each statement, or it runs after the commit.
 * @param {Message} message
 */
async function work(message) {
  await db.query('insert into handled (shard_key, body) values ($1, $2)', [message.properties.get('SHARDING_KEY'), message.body]);
}

/**
 * Tells apart the messages of other producers, whose ids can collide.
 * @param {Message} message
 */
function digest({ messageId, properties, tag, keys, body }) {
  if (properties.has('TX_ID') && properties.get('__transactionId__') === messageId) {
    return null; // txsvc has made the id
  }

  const sortedKeys = [...new Set(keys)].filter(Boolean).sort().join(' ');
  return createHash('sha256').update(`${tag ?? ''}\n${sortedKeys}\n`).update(body).digest('hex');
}

/**
 * Does the work unless the message is a repeat. Any exception rolls the transaction back.
 * @param {Message} message
 */
async function once(message) {
  await db.query('begin');
  try {
    const { rows } = await db.query('select txsvc_inbox.is_new($1, $2, $3, $4)', [group, message.topic, message.messageId, digest(message)]);
    if (rows[0].is_new) {
      await work(message);
    }
  } catch (error) {
    await db.query('rollback'); // or the next message's commit would keep this message's row
    throw error;
  }

  // After a caught error of the database, the commit rolls back without an exception.
  const { command } = await db.query('commit');
  if (command !== 'COMMIT') {
    throw new Error('the work has caught an error that has ended its transaction');
  }
}

await db.connect();
const consumer = new SimpleConsumer({
  endpoints: process.env.ROCKETMQ_PROXY ?? '127.0.0.1:8081', namespace: '', requestTimeout: 10_000,
  consumerGroup: group, subscriptions: new Map([['orders', '*']]),
});
await consumer.startup();

for (;;) {
  for (const message of await consumer.receive(16, 15_000)) { // without an ack, they come again after 15 s
    await once(message);
    await consumer.ack(message);
  }
}
