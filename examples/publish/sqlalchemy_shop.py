"""Places an order with SQLAlchemy: python sqlalchemy_shop.py postgresql://USER:PASSWORD@HOST:PORT/DATABASE"""

import json
import sys

from sqlalchemy import create_engine, text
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


def place_order(id, customer, total):
    with Session(engine) as session, session.begin():
        session.add(Order(id=id, customer=customer, total=total))
        publish(session, "orders", customer, {"order": id})
        if total < 0:
            raise ValueError("an order is not negative")  # rolls back both the order and its message


place_order("sqlalchemy", "customer-7", 900)
try:
    place_order("sqlalchemy-refused", "customer-7", -1)
except ValueError:
    pass
