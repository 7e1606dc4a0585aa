"""Places an order with Django: python django_shop.py postgresql://USER:PASSWORD@HOST:PORT/DATABASE"""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import DatabaseError, connection, models, transaction

url = urlsplit(sys.argv[1])
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password or "", "HOST": url.hostname, "PORT": url.port,
}})
django.setup()


class Order(models.Model):
    id = models.TextField(primary_key=True)
    customer = models.TextField()
    total = models.BigIntegerField()

    class Meta:
        app_label = "shop"
        db_table = "shop_order"
        managed = False


def publish(topic, key, body):
    with connection.cursor() as cursor:
        cursor.execute("select txsvc.publish(%s, %s, %s::text)", [topic, key, json.dumps(body)])


@contextmanager
def atomic() -> Iterator[None]:
    with transaction.atomic():
        yield
        with connection.cursor() as cursor:
            cursor.execute("select 1")  # fails if a caught error has aborted the transaction


def place_order(id, customer, total):
    with atomic():
        Order.objects.create(id=id, customer=customer, total=total)
        publish("orders", customer, {"order": id})
        if total < 0:
            raise ValueError("an order is not negative")  # rolls back both the order and its message


with suppress(DatabaseError):
    with atomic(), suppress(DatabaseError):
        publish("ordrs", "customer-7", {})
    sys.exit("an aborted transaction reported success")

place_order("django", "customer-7", 900)
try:
    place_order("django-refused", "customer-7", -1)
except ValueError:
    pass
