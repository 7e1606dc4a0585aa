import os

import psycopg
from rocketmq import ClientConfiguration, Credentials, FilterExpression, SimpleConsumer

proxy = ClientConfiguration(os.environ["ROCKETMQ_PROXY"], Credentials(), request_timeout=10)
group = "ordered"
consumer = SimpleConsumer(proxy, group, {"orders": FilterExpression()})
consumer.startup()
try:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        while True:
            for message in consumer.receive(16, 15) or []:  # without an ack, they come again after 15 s
                with db.transaction():
                    first = db.execute("select txsvc_inbox.first_time(%s, %s, %s)", [group, message.topic, message.message_id])
                    if first.fetchone() == (True,):
                        db.execute("insert into handled (shard_key, body) values (%s, %s)", [message.properties.get("SHARDING_KEY"), message.body])
                consumer.ack(message)
finally:
    consumer.shutdown()
