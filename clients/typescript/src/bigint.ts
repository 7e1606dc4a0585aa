// JSON with integers of any size. Node.js 20 has no JSON.rawJSON, so they pass JSON.parse and JSON.stringify as marked strings.
import type { Middleware } from "openapi-fetch";

type Wide<T> = T extends number ? (number extends T ? number | bigint : T) : T extends object ? { [K in keyof T]: Wide<T[K]> } : T;

/** The types of the API, where each number in the payload of a kind may also be a bigint. */
export type WithBigints<T> = T extends object ? { [K in keyof T]: K extends "payload" ? Wide<T[K]> : WithBigints<T[K]> } : T;

/** Returns a prefix that no string of a user has. */
const newMark = (): string => `bigint-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;

const stringOrNumber = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Like JSON.stringify, but writes a bigint as a number with all its digits. */
export function stringify(value: unknown): string {
  const mark = newMark();
  const text = JSON.stringify(value, (_, member: unknown) => (typeof member === "bigint" ? mark + member.toString() : member));
  return text?.replace(new RegExp(`"${mark}(-?\\d+)"`, "g"), "$1");
}

/** Like JSON.parse, but returns a bigint for each integer beyond Number.MAX_SAFE_INTEGER. */
export function parse(text: string): unknown {
  const mark = newMark();
  const marked = text.replace(stringOrNumber, (token) => (/^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${mark}${token}"` : token));
  return JSON.parse(marked, (_, member: unknown) => (typeof member === "string" && member.startsWith(mark) ? BigInt(member.slice(mark.length)) : member));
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
