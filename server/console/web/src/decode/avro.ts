// Avro's binary encoding. The established library, avsc, generates code, which the content security policy forbids.

import * as json from "./json";
import { Budget, choose, type Decode, Reader } from "./reader";

type Schema = string | Schema[] | Definition;

interface Definition {
  type: Schema;
  name?: string;
  namespace?: string;
  logicalType?: string;
  scale?: number;
  fields: { name: string; type: Schema }[];
  symbols: string[];
  items: Schema;
  values: Schema;
  size: number;
}

type Read = (reader: Reader, budget: Budget) => string;
type Names = Map<string, Read>;

const sized = (reader: Reader) => reader.take(reader.zigzag());
const PRIMITIVES = new Map<string, Read>([
  ["null", () => "null"],
  ["boolean", (reader) => String(reader.take(1)[0] !== 0)],
  ["int", (reader) => String(reader.zigzag())],
  ["long", (reader) => String(reader.zigzag())],
  ["float", (reader) => json.float(reader.view(4).getFloat32(0, true))],
  ["double", (reader) => json.double(reader.view(8).getFloat64(0, true))],
  ["bytes", (reader) => json.binary(sized(reader))],
  ["string", (reader) => json.string(sized(reader))],
]);

export function avro(texts: string[]): Decode {
  const names: Names = new Map();
  const read = choose(texts.toReversed().map((text) => compile(JSON.parse(text) as Schema, "", names)).reverse(), 0n, "text");
  // Confluent's serializers write a value of the plain type `bytes` without its length.
  if (read === PRIMITIVES.get("bytes")) return json.binary;
  return (bytes) => {
    const reader = new Reader(bytes);
    const text = read(reader, new Budget(bytes));
    if (reader.left) throw new Error("it has more bytes than the schema describes");
    return text;
  };
}

const fullName = (name: string, namespace: string) => (name.includes(".") ? name : `${namespace}.${name}`);

function compile(schema: Schema, namespace: string, names: Names): Read {
  if (typeof schema === "string") return PRIMITIVES.get(schema) ?? reference(fullName(schema, namespace), `.${schema}`, names);
  if (Array.isArray(schema)) {
    const branches = schema.map((branch) => compile(branch, namespace, names));
    return (reader, budget) => choose(branches, reader.zigzag(), "union branch")(reader, budget);
  }
  const isNamed = ["record", "error", "enum", "fixed"].some((type) => type === schema.type);
  const name = isNamed ? fullName(schema.name ?? "", schema.namespace ?? namespace) : undefined;
  const inner = name?.slice(0, name.lastIndexOf(".")) ?? namespace;
  const read = logical(schema) ?? complex(schema, (child) => compile(child, inner, names));
  if (name) names.set(name, read);
  return read;
}

/** Looks the name up on its first use, because a type can contain itself. */
function reference(name: string, withoutNamespace: string, names: Names): Read {
  let read: Read | undefined;
  return (reader, budget) => {
    read ??= names.get(name) ?? names.get(withoutNamespace);
    if (!read) throw new Error(`the schema does not define ${name}`);
    return read(reader, budget);
  };
}

function complex(schema: Definition, child: (schema: Schema) => Read): Read {
  switch (schema.type) {
    case "record":
    case "error": {
      const fields = schema.fields.map(({ name, type }) => ({ name, read: child(type) }));
      return (reader, budget) => budget.nested(() => json.object(fields.map((it) => [budget.name(it.name), it.read(reader, budget)])));
    }
    case "enum":
      return (reader, budget) => budget.name(choose(schema.symbols, reader.zigzag(), "symbol"));
    case "fixed":
      return (reader) => json.binary(reader.take(schema.size));
    case "array": {
      const read = child(schema.items);
      return (reader, budget) => json.array(blocks(reader, budget, () => read(reader, budget)));
    }
    case "map": {
      const read = child(schema.values);
      return (reader, budget) => json.object(blocks(reader, budget, () => [json.string(sized(reader)), read(reader, budget)]));
    }
    default:
      return child(schema.type);
  }
}

function blocks<T>(reader: Reader, budget: Budget, read: () => T): T[] {
  const items = [];
  for (let count = reader.zigzag(); count; count = reader.zigzag()) {
    // A negative count is followed by the size of the block.
    if (count < 0) reader.zigzag();
    for (let left = Math.abs(Number(count)); left; left--) items.push(budget.nested(read));
  }
  return items;
}

function logical({ type, logicalType = "", scale = 0, size }: Definition): Read | undefined {
  if (logicalType === "decimal" && (type === "bytes" || type === "fixed")) {
    return (reader, budget) => {
      const text = json.decimal(type === "bytes" ? sized(reader) : reader.take(size), scale);
      budget.spend(text.length);
      return text;
    };
  }
  if (logicalType === "date" && type === "int") return (reader) => json.time(reader.zigzag() * 86_400n, 0).replace(/T.*Z/, "");
  const [, local, unit] = /^(local-)?timestamp-(millis|micros|nanos)$/.exec(logicalType) ?? [];
  if (!unit || type !== "long") return undefined;
  return (reader) => json.time(reader.zigzag(), unit === "millis" ? 3 : unit === "micros" ? 6 : 9, local ? "" : "Z");
}
