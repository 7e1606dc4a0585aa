import java.util.List;
import org.openapitools.client.ApiClient;
import org.openapitools.client.api.TransactionsApi;
import org.openapitools.client.model.*;

public class Order {
  public static void main(String[] args) throws Exception {
    ApiClient client = new ApiClient();
    client.updateBaseUri(System.getenv("TXSVC_URL"));
    client.setRequestInterceptor(request -> request.header("Authorization", "Bearer " + System.getenv("TXSVC_API_KEY")));
    PayloadShopOrder payload = new PayloadShopOrder().customer("acme").currency(PayloadShopOrderCurrency.EUR).channel(PayloadShopOrderChannel.WEB)
        .address(new PayloadShopOrderAddress().city("Ulm")).items(List.of(new PayloadShopOrderItem().sku("tea").quantity(2)));
    Transaction done = new TransactionsApi(client).submitShopOrder(new RequestShopOrder().id("java").shardKey("acme").payload(payload), null, null, null);
    System.out.println(done.getId() + " " + done.getState());
  }
}
