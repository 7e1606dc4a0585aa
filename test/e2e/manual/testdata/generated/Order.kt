import org.openapitools.client.apis.TransactionsApi
import org.openapitools.client.infrastructure.ApiClient
import org.openapitools.client.models.*

fun main() {
    ApiClient.accessToken = System.getenv("TXSVC_API_KEY")
    val payload = Payloadshoporder(
        customer = "acme", currency = Payloadshopordercurrency.EUR, channel = Payloadshoporderchannel.web,
        address = Payloadshoporderaddress(city = "Ulm"), items = listOf(Payloadshoporderitem(sku = "tea", quantity = 2)),
    )
    val done = TransactionsApi(System.getenv("TXSVC_URL")).submitShopOrder(Requestshoporder(id = "kotlin", shardKey = "acme", payload = payload))
    println("${done.id} ${done.state}")
}
