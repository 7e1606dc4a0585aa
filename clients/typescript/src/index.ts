// A client of txsvc: openapi-fetch with the types of openapi.yaml, and a key. `npm run generate` makes the types.
import createFetchClient, { type Client, type ClientOptions } from "openapi-fetch";
import { exactAnswers, stringify, type WithBigints } from "./bigint.js";
import type { components, paths } from "./schema.js";

type Schemas = components["schemas"];

export { parse, stringify } from "./bigint.js";
export type { components, paths };
export type Transaction = Schemas["Transaction"];
export type TransactionRequest = Schemas["TransactionRequest"];
export type MessageRequest = Schemas["MessageRequest"];
export type Receipt = Schemas["Receipt"];
export type Problem = Schemas["Problem"];

export interface Options {
  /** Where the service is, for example https://txsvc.example. */
  baseUrl: string;
  /** A key that `txsvc keys new` has made, or a JSON Web Token. */
  key?: string;
  /** Sends requests, in place of the global fetch. */
  fetch?: NonNullable<ClientOptions["fetch"]>;
  /**
   * Answers have a bigint for each integer that a number cannot hold, such as a Snowflake id. With false, such integers are rounded, as
   * by JSON.parse. With true, the types also allow a bigint for each number in the payload of a kind. A bigint is always sent exactly.
   */
  bigint?: boolean;
}

/**
 * Makes a client. Its methods GET and POST take a path of the API and answer {data} or, when the service refuses, {error}: a
 * problem document whose `code` says why. They throw when the connection fails. Redirects are errors, because the service sends none.
 */
export function createClient(options: Options & { bigint: true }): Client<WithBigints<paths>>;
export function createClient(options: Options): Client<paths>;
export function createClient({ baseUrl, key, fetch, bigint }: Options): unknown {
  const client = createFetchClient<paths>({
    baseUrl,
    redirect: "error",
    bodySerializer: stringify,
    ...(key === undefined ? {} : { headers: { Authorization: `Bearer ${key}` } }),
    ...(fetch === undefined ? {} : { fetch }),
  });
  if (bigint !== false) client.use(exactAnswers);
  return client;
}
