// Writes and indents JSON as text. A JavaScript value would round large numbers, and reorder or drop keys.

import { hex } from "./bytes";

const INDENTS_MAX = 24;
const DECIMAL_DIGITS_MAX = 1000;
const utf8 = new TextDecoder("utf-8", { ignoreBOM: true });

export function isValid(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Changes only the white space of valid JSON, or of its beginning. */
export function indent(text: string): string {
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(depth, INDENTS_MAX));
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"?|\[\s*\]|\{\s*\}|[[\]{},:]|\s+/g, (token) => {
    depth += Number(token === "{" || token === "[") - Number(token === "}" || token === "]");
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") return line() + token;
    return token === ":" ? ": " : token.trim();
  });
}

export const array = (items: string[]) => `[${items.join(",")}]`;
export const object = (entries: Iterable<[string, string]>) => `{${Array.from(entries, (entry) => entry.join(":")).join(",")}}`;
export const string = (bytes: Uint8Array) => JSON.stringify(utf8.decode(bytes));
export const binary = (bytes: Uint8Array) => `"0x${hex(bytes)}"`;
export const double = (value: number) => (Number.isFinite(value) ? String(value) : `"${value}"`);

/** The shortest number that stands for the same 32 bits. */
export function float(value: number): string {
  return double([6, 7, 8, 9].map((digits) => Number(value.toPrecision(digits))).find((it) => Math.fround(it) === value) ?? value);
}

/** `units` divided by ten to the power of `scale`. */
export function scaled(units: bigint, scale: number): string {
  if (scale <= 0 || scale > DECIMAL_DIGITS_MAX) return scale ? `${units}e${-scale}` : String(units);
  const digits = String(units < 0 ? -units : units).padStart(scale + 1, "0");
  return `${units < 0 ? "-" : ""}${digits.slice(0, -scale)}.${digits.slice(-scale)}`;
}

/** A decimal whose units are in big-endian two's complement. */
export function decimal(bytes: Uint8Array, scale: number): string {
  if (bytes.length > DECIMAL_DIGITS_MAX || !Number.isSafeInteger(scale)) return binary(bytes);
  return scaled(BigInt.asIntN(bytes.length * 8, BigInt(`0x0${hex(bytes)}`)), scale);
}

/** A time since the epoch, in units with this many digits after the second. One beyond the calendar stays a number. */
export function time(units: bigint, digits: number, zone = "Z"): string {
  const perSecond = 10n ** BigInt(digits);
  const fraction = ((units % perSecond) + perSecond) % perSecond;
  const date = new Date(Number((units - fraction) / perSecond) * 1000);
  if (Number.isNaN(date.getTime())) return String(units);
  return `"${date.toISOString().slice(0, -4)}${String(fraction).padStart(digits, "0")}${zone}"`;
}
