"""Handles each message once, and the messages of a key in order."""

import hashlib
import os

import psycopg
from psycopg.pq import TransactionStatus
from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, SimpleConsumer

GROUP = "ordered"


def work(db: psycopg.Connection, message: Message) -> None:
    """Your code takes the place of this function."""
    db.execute("insert into handled (shard_key, body) values (%s, %s)", [message.properties.get("SHARDING_KEY"), message.body])


def digest(message: Message) -> str | None:
    """Tells apart the messages of other producers, whose ids can collide."""
    if "TX_ID" in message.properties and message.properties.get("__transactionId__") == message.message_id:
        return None  # txsvc has made the id

    keys = " ".join(sorted(filter(None, message.keys)))
    return hashlib.sha256(f"{message.tag or ''}\n{keys}\n".encode() + message.body).hexdigest()


def once(db: psycopg.Connection, message: Message) -> None:
    """Does the work unless the message is a repeat. Any exception rolls the transaction back."""
    with db.transaction():
        new = db.execute("select txsvc_inbox.is_new(%s, %s, %s, %s)", [GROUP, message.topic, message.message_id, digest(message)])
        if new.fetchone() == (True,):
            work(db, message)

        # After a caught error of the database, the commit would roll back without an exception.
        if db.info.transaction_status != TransactionStatus.INTRANS:
            raise RuntimeError("the work has caught an error that has ended its transaction")


def main() -> None:
    proxy = ClientConfiguration(os.environ["ROCKETMQ_PROXY"], Credentials(), request_timeout=10)
    consumer = SimpleConsumer(proxy, GROUP, {"orders": FilterExpression()})
    consumer.startup()

    try:
        with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
            while True:
                for message in consumer.receive(16, 15) or []:  # without an ack, they come again after 15 s
                    once(db, message)
                    consumer.ack(message)
    finally:
        consumer.shutdown()


if __name__ == "__main__":
    main()
