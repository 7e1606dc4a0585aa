// JSON with integers of any size.
import type { Middleware } from "openapi-fetch";

type Wide<T> = T extends number ? (number extends T ? number | bigint : T) : T extends object ? { [K in keyof T]: Wide<T[K]> } : T;

/** The types of the API, where each number in the payload of a kind may also be a bigint. */
export type WithBigints<T> = T extends object ? { [K in keyof T]: K extends "payload" ? Wide<T[K]> : WithBigints<T[K]> } : T;

/** JSON with access to the text of values, which TypeScript's library does not declare. */
interface SourceJSON {
  rawJSON(text: string): unknown;
  parse(text: string, reviver: (key: string, value: unknown, context: { source: string }) => unknown): unknown;
}
const sourceJSON = JSON as unknown as SourceJSON;

/** Like JSON.stringify, but writes a bigint as a number with all its digits. */
export function stringify(value: unknown): string {
  return JSON.stringify(value, (_, member: unknown) => (typeof member === "bigint" ? sourceJSON.rawJSON(member.toString()) : member));
}

/** Like JSON.parse, but returns a bigint for each integer beyond Number.MAX_SAFE_INTEGER. */
export function parse(text: string): unknown {
  return sourceJSON.parse(text, (_, member, { source }) =>
    typeof member === "number" && !Number.isSafeInteger(member) && /^-?\d+$/.test(source) ? BigInt(source) : member,
  );
}

/** Makes openapi-fetch read answers with parse. It has no option for that, but it calls json() of an answer that has a Content-Length. */
export const exactAnswers: Middleware = {
  async onResponse({ response, options }) {
    if (!response.ok || options.parseAs !== "json" || !response.headers.get("Content-Type")?.includes("json")) return undefined;
    const body = await response.arrayBuffer();
    const exact = new Response(body, response);
    exact.headers.set("Content-Length", String(body.byteLength));
    exact.json = async () => parse(await exact.text());
    return exact;
  },
};
