"""Uses the tables of the triggers as programs do that know nothing of txsvc: orms.py URL TOPIC"""

import sys
import uuid
from typing import Any
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import models, transaction
from sqlalchemy import create_engine
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

url, topic = urlsplit(sys.argv[1]), sys.argv[2]
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname, "PORT": url.port,
}})
django.setup()


class DjangoOutbox(models.Model):
    id = models.BigAutoField(primary_key=True)
    topic = models.TextField()
    key = models.TextField()
    payload = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "outbox"


class Base(DeclarativeBase):
    pass


class Outbox(Base):
    __tablename__ = "outbox"
    id: Mapped[int] = mapped_column(primary_key=True)
    topic: Mapped[str]
    key: Mapped[str]
    payload: Mapped[str]


class Event(Base):
    __tablename__ = "outboxevent"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True, server_default="gen_random_uuid()")
    aggregatetype: Mapped[str]
    aggregateid: Mapped[str]
    payload: Mapped[Any] = mapped_column(JSONB)


with transaction.atomic():
    row = DjangoOutbox.objects.create(topic=topic, key="k", payload="a draft")
    row.payload = "django"
    row.save(force_update=True)
row.refresh_from_db()

with Session(create_engine(url._replace(scheme="postgresql+psycopg").geturl())) as session:
    outbox, event = Outbox(topic=topic, key="k", payload="sqlalchemy"), Event(aggregatetype=topic, aggregateid="k", payload="sqlalchemy")
    session.add_all([outbox, event])
    session.commit()
    assert outbox.id and event.id  # reads both rows again
