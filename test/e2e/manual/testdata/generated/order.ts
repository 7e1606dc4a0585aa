import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

const client = createClient<paths>({ baseUrl: process.env.TXSVC_URL!, headers: { Authorization: `Bearer ${process.env.TXSVC_API_KEY}` } });
const payload: components["schemas"]["payload.shop.order"] = {
  customer: "acme", currency: "EUR", channel: "web", address: { city: "Ulm" }, items: [{ sku: "tea", quantity: 2 }],
};
const { data, error } = await client.POST("/v1/shop/orders", { body: { id: "typescript", shard_key: "acme", payload } });
if (!data) throw new Error(`${error.code}: ${error.detail}`);
console.log(data.id, data.state);
