// Decides how a key or a value is shown.

import type { Part, Schema } from "../api/records";
import { avro } from "./avro";
import { asText, fromBase64, hex } from "./bytes";
import * as json from "./json";
import { asNumber, looksLikeInteger } from "./numbers";
import { protobuf } from "./protobuf";
import type { Decode, Decoded } from "./reader";

/** A zero and the ID of the schema, in Confluent's wire format. */
const PREFIX_BYTES = 5;

export interface Content extends Decoded {
  format: string;
  bytes: Uint8Array;
  isJson?: boolean;
  schema?: Schema;
  /** Why it was not decoded with its schema. */
  problem?: string;
}

export interface Codec {
  format: string;
  schema: Schema;
  decode: (bytes: Uint8Array) => Decoded;
}

const reason = (cause: unknown) => (cause instanceof Error ? cause.message.slice(0, 200) : String(cause));
const unambiguous = (decode: Decode) => (bytes: Uint8Array) => ({ text: decode(bytes) });

function decodeJson(bytes: Uint8Array): string {
  const text = asText(bytes, false) ?? "";
  if (!json.isValid(text)) throw new Error("it is not JSON");
  return text;
}

/** Returns a sentence if the schema is of no use. */
export function codecOf(schema: Schema): Codec | string {
  try {
    if (schema.format === "AVRO") return { format: "Avro", schema, decode: unambiguous(avro(schema.texts)) };
    if (schema.format === "PROTOBUF") return { format: "Protobuf", schema, decode: protobuf(schema.texts) };
    if (schema.format === "JSON") return { format: "JSON Schema", schema, decode: unambiguous(decodeJson) };
    return "The schema has an unknown format.";
  } catch (cause) {
    return `The schema cannot be read: ${reason(cause)}.`;
  }
}

export function schemaId(part: Part | null): number | undefined {
  const head = fromBase64(part?.base64?.slice(0, 8) ?? "");
  const id = head.length >= PREFIX_BYTES && head[0] === 0 ? new DataView(head.buffer).getInt32(1) : 0;
  return id > 0 ? id : undefined;
}

/** `chosen` is the format that the user wants. Data that does not fit it is shown as binary. */
export function contentOf(part: Part, codec?: Codec | string, chosen = ""): Content {
  const bytes = fromBase64(part.base64 ?? "");
  const isTruncated = bytes.length < part.size;
  const binary = (problem?: string) => ({ format: "Binary", text: `0x${hex(bytes)}`, bytes, problem });
  const format = chosen || (!codec && looksLikeInteger(bytes) && "Integer");
  if (format) {
    const text = isTruncated ? undefined : asNumber(bytes, format);
    return text === undefined ? binary() : { format, text, bytes };
  }
  if (typeof codec === "string") return binary(codec);
  if (codec && isTruncated) return { ...binary(), schema: codec.schema };
  if (codec) {
    try {
      return { format: codec.format, ...codec.decode(bytes.subarray(PREFIX_BYTES)), bytes, isJson: true, schema: codec.schema };
    } catch (cause) {
      return { ...binary(`The data is not valid ${codec.format}: ${reason(cause)}.`), schema: codec.schema };
    }
  }
  const text = asText(bytes, isTruncated);
  if (text === undefined) return binary();
  const isJson = /^\s*[[{]/.test(text) && json.isValid(text);
  return { format: isJson ? "JSON" : "Text", text, bytes, isJson };
}
