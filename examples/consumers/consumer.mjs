import pg from 'pg';
import { SimpleConsumer } from 'rocketmq-client-nodejs';

const db = new pg.Client(process.env.DATABASE_URL);
await db.connect();
const group = 'ordered';
const consumer = new SimpleConsumer({
  endpoints: process.env.ROCKETMQ_PROXY ?? '127.0.0.1:8081', namespace: '', requestTimeout: 10_000,
  consumerGroup: group, subscriptions: new Map([['orders', '*']]),
});
await consumer.startup();
for (;;) {
  for (const message of await consumer.receive(16, 15_000)) { // without an ack, they come again after 15 s
    await db.query('begin');
    const { rows } = await db.query('select txsvc_inbox.first_time($1, $2, $3)', [group, message.topic, message.messageId]);
    if (rows[0].first_time) {
      await db.query('insert into handled (shard_key, body) values ($1, $2)', [message.properties.get('SHARDING_KEY'), message.body]);
    }
    await db.query('commit');
    await consumer.ack(message);
  }
}
