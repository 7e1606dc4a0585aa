"""Places an order with SQLAlchemy: python sqlalchemy_shop.py postgresql://USER:PASSWORD@HOST:PORT/DATABASE"""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from sqlalchemy import create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine = create_engine(sys.argv[1].replace("postgresql://", "postgresql+psycopg://").replace("postgres://", "postgresql+psycopg://"))


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "shop_order"
    id: Mapped[str] = mapped_column(primary_key=True)
    customer: Mapped[str]
    total: Mapped[int]


def publish(session, topic, key, body):
    session.execute(text("select txsvc.publish(:topic, :key, cast(:body as text))"), {"topic": topic, "key": key, "body": json.dumps(body)})


@contextmanager
def transaction() -> Iterator[Session]:
    with Session(engine) as session, session.begin():
        yield session
        session.execute(text("select 1"))  # fails if a caught error has aborted the transaction


def place_order(id, customer, total):
    with transaction() as session:
        session.add(Order(id=id, customer=customer, total=total))
        publish(session, "orders", customer, {"order": id})
        if total < 0:
            raise ValueError("an order is not negative")  # rolls back both the order and its message


with suppress(DBAPIError):
    with transaction() as careless, suppress(DBAPIError):
        publish(careless, "ordrs", "customer-7", {})
    sys.exit("an aborted transaction reported success")

place_order("sqlalchemy", "customer-7", 900)
try:
    place_order("sqlalchemy-refused", "customer-7", -1)
except ValueError:
    pass
