import os

from api import AuthenticatedClient
from api.api.transactions import submit_shop_order
from api.models import (
    PayloadShopOrder,
    PayloadShopOrderAddress,
    PayloadShopOrderChannel,
    PayloadShopOrderCurrency,
    PayloadShopOrderItem,
    RequestShopOrder,
    Transaction,
)

client = AuthenticatedClient(base_url=os.environ["TXSVC_URL"], token=os.environ["TXSVC_API_KEY"])
payload = PayloadShopOrder(
    customer="acme",
    currency=PayloadShopOrderCurrency.EUR,
    channel=PayloadShopOrderChannel.WEB,
    address=PayloadShopOrderAddress(city="Ulm"),
    items=[PayloadShopOrderItem(sku="tea", quantity=2)],
)
done = submit_shop_order.sync(client=client, body=RequestShopOrder(id="python", shard_key="acme", payload=payload))
assert isinstance(done, Transaction), done
print(done.id, done.state)
