// Numbers as Kafka's own serializers write them: big-endian, and without a schema.

import * as json from "./json";

export const NUMBER_FORMATS = ["Integer", "Float"] as const;

/** Undefined if no number of this format has that many bytes. */
export function asNumber(bytes: Uint8Array, format: string): string | undefined {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (format === "Integer" && [2, 4, 8].includes(bytes.length)) return json.decimal(bytes, 0);
  if (format === "Float" && bytes.length === 4) return json.float(view.getFloat32(0));
  if (format === "Float" && bytes.length === 8) return json.double(view.getFloat64(0));
  return undefined;
}

/** Counts, IDs and times rarely need their first byte, unlike text, hashes and floating-point numbers. */
export const looksLikeInteger = (bytes: Uint8Array) => [4, 8].includes(bytes.length) && (bytes[0] === 0 || bytes[0] === 255);
