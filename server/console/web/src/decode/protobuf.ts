// Protobuf's binary encoding. protobuf.js parses the schemas. Its decoders generate code, which the content security policy forbids.

import { common, Enum, type Field, MapField, Namespace, parse, Root, Type } from "protobufjs";
import * as json from "./json";
import { outlineOf, readMessageNames } from "./message-indexes";
import { Budget, choose, type Decoded, Reader } from "./reader";

const [VARINT, FIXED_64, SIZED, GROUP, GROUP_END, FIXED_32] = [0, 1, 2, 3, 4, 5];

/** One occurrence of a field, without its tag and its length. */
interface Item {
  wire: number;
  bytes: Uint8Array;
}

type Fields = Map<number, Item[]>;
type Scalar = [wire: number, read: (reader: Reader) => string | number | bigint | boolean];
/** Undefined if the schema does not define it. */
type Kind = Scalar | Type | undefined;

const int32 = (reader: Reader) => Number(BigInt.asIntN(32, reader.varint()));
const SCALARS = new Map<string, Scalar>([
  ["bool", [VARINT, (reader) => reader.varint() !== 0n]],
  ["int32", [VARINT, int32]],
  ["int64", [VARINT, (reader) => BigInt.asIntN(64, reader.varint())]],
  ["uint32", [VARINT, (reader) => BigInt.asUintN(32, reader.varint())]],
  ["uint64", [VARINT, (reader) => reader.varint()]],
  ["sint32", [VARINT, (reader) => reader.zigzag()]],
  ["sint64", [VARINT, (reader) => reader.zigzag()]],
  ["fixed32", [FIXED_32, (reader) => reader.view(4).getUint32(0, true)]],
  ["sfixed32", [FIXED_32, (reader) => reader.view(4).getInt32(0, true)]],
  ["float", [FIXED_32, (reader) => json.float(reader.view(4).getFloat32(0, true))]],
  ["fixed64", [FIXED_64, (reader) => reader.view(8).getBigUint64(0, true)]],
  ["sfixed64", [FIXED_64, (reader) => reader.view(8).getBigInt64(0, true)]],
  ["double", [FIXED_64, (reader) => json.double(reader.view(8).getFloat64(0, true))]],
  ["string", [SIZED, (reader) => json.string(reader.take(reader.left))]],
  ["bytes", [SIZED, (reader) => json.binary(reader.take(reader.left))]],
]);

/** Registries know these imports, so schemas have no references to them. */
const WELL_KNOWN = ["any", "duration", "empty", "field_mask", "struct", "timestamp", "wrappers"];
const BUILT_IN = [
  "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
  `package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }
   message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }
   message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }
   message LatLng { double latitude = 1; double longitude = 2; }`,
];

export function protobuf(texts: string[]): (bytes: Uint8Array) => Decoded {
  const files = [...texts, ...BUILT_IN.map((text) => `syntax = "proto3"; ${text}`)].map((text) => parse(text, { keepCase: true }));
  const types = new Map<string, Type | Enum>();
  function collect(item: unknown) {
    if ((item instanceof Type || item instanceof Enum) && !types.has(item.fullName)) types.set(item.fullName, item);
    if (item instanceof Namespace) item.nestedArray.forEach(collect);
  }
  for (const name of WELL_KNOWN) collect(Root.fromJSON(common.get(`google/protobuf/${name}.proto`) ?? {}));
  for (const file of files) collect(file.root);
  const main = choose(files, 0n, "file");
  const outline = outlineOf(choose(texts, 0n, "file"));
  return (bytes) => {
    const reader = new Reader(bytes);
    const names = readMessageNames(reader, outline);
    const items = [{ wire: SIZED, bytes: reader.take(reader.left) }];
    const [readings, failures] = [[] as { name: string; text: string; unknownFields: number }[], [] as unknown[]];
    for (const name of names) {
      const decoding = new Decoding(types, new Budget(bytes));
      try {
        const type = main.root.lookupType(main.package ? `.${main.package}.${name}` : `.${name}`);
        readings.push({ name, text: decoding.value(type, items), unknownFields: decoding.unknownFields });
      } catch (cause) {
        failures.push(cause);
      }
    }
    const [best, other] = readings.sort((a, b) => a.unknownFields - b.unknownFields);
    if (!best) throw failures[0];
    return { text: best.text, alternative: other?.unknownFields === best.unknownFields && other.text !== best.text ? other : undefined };
  };
}

class Decoding {
  unknownFields = 0;
  private readonly types: Map<string, Type | Enum>;
  private readonly budget: Budget;
  private readonly kinds = new Map<Field, Kind>();

  constructor(types: Map<string, Type | Enum>, budget: Budget) {
    this.types = types;
    this.budget = budget;
  }

  /** Several occurrences of a message are merged, and the last one of a scalar counts. Without any, it has its default. */
  value(kind: Kind, items: Item[] = []): string {
    if (kind instanceof Type) return this.budget.nested(() => this.message(kind, this.fieldsOf(items)));
    const last = items.at(-1);
    if (!kind) return last?.wire === VARINT ? String(new Reader(last.bytes).varint()) : json.binary(last?.bytes ?? new Uint8Array());
    const [wire, read] = kind;
    if (last && last.wire !== wire) throw mismatch();
    return String(read(new Reader(last?.bytes ?? new Uint8Array(wire === SIZED ? 0 : 8))));
  }

  private fieldsOf(items: Item[]): Fields {
    const fields: Fields = new Map();
    for (const { wire, bytes } of items) {
      if (wire !== SIZED && wire !== GROUP) throw mismatch();
      for (const reader = new Reader(bytes); reader.left; ) {
        const tag = Number(reader.varint());
        const [id, item] = [tag >>> 3, this.item(reader, tag & 7)];
        if (!id) throw new Error("a field has the number 0");
        if (!fields.get(id)?.push(item)) fields.set(id, [item]);
      }
    }
    return fields;
  }

  private item(reader: Reader, wire: number): Item {
    this.budget.spend();
    const start = reader.at;
    if (wire === SIZED) return { wire, bytes: reader.take(reader.varint()) };
    if (wire === FIXED_32 || wire === FIXED_64) return { wire, bytes: reader.take(wire === FIXED_32 ? 4 : 8) };
    if (wire === VARINT) {
      reader.varint();
      return { wire, bytes: reader.bytes.subarray(start, reader.at) };
    }
    if (wire !== GROUP) throw mismatch();
    for (;;) {
      const [end, inner] = [reader.at, Number(reader.varint() & 7n)];
      if (inner === GROUP_END) return { wire, bytes: reader.bytes.subarray(start, end) };
      this.budget.nested(() => this.item(reader, inner));
    }
  }

  /** Has only the fields that were sent. Those that the schema lacks are named by their numbers. */
  private message(type: Type, fields: Fields): string {
    const entry = ([id, items]: [number, Item[]]): [string, string] => {
      const field = type.fieldsById[id];
      if (!field) this.unknownFields++;
      return [this.budget.name(field?.name ?? String(id)), this.field(field, items)];
    };
    return this.wellKnown(type, fields) ?? json.object(Array.from(fields, entry));
  }

  private field(field: Field | undefined, items: Item[] = []): string {
    if (field && !this.kinds.has(field)) this.kinds.set(field, SCALARS.get(field.type) ?? this.resolve(field));
    const kind = field && this.kinds.get(field);
    if (field instanceof MapField) {
      const entries = items.map((item): [string, string] => {
        const entry = this.fieldsOf([item]);
        const key = this.value(SCALARS.get(field.keyType), entry.get(1));
        return [field.keyType === "string" ? key : `"${key}"`, this.value(kind, entry.get(2))];
      });
      return json.object(new Map(entries));
    }
    if (!(field?.repeated ?? items.length > 1)) return this.value(kind, items);
    const values = [];
    for (const item of items) {
      if (item.wire === SIZED && Array.isArray(kind) && kind[0] !== SIZED) {
        for (const packed = new Reader(item.bytes); packed.left; ) values.push(this.value(kind, [this.item(packed, kind[0])]));
      } else {
        values.push(this.value(kind, [item]));
      }
    }
    return json.array(values);
  }

  /** Searches from the innermost scope outwards. */
  private resolve(field: Field): Kind {
    let found = this.types.get(field.type);
    for (let scope = field.parent; scope && !found; scope = scope.parent) found = this.types.get(`${scope.fullName}.${field.type}`);
    if (!(found instanceof Enum)) return found;
    const names = found.valuesById;
    const symbol = (number: number) => (names[number] === undefined ? number : this.budget.name(names[number]));
    return [VARINT, (reader) => symbol(int32(reader))];
  }

  private wellKnown(type: Type, fields: Fields): string | undefined {
    const field = (id: number) => this.field(type.fieldsById[id], fields.get(id));
    const nanos = () => BigInt(field(1)) * 1_000_000_000n + BigInt(field(2));
    const name = type.fullName;
    if (/^\.google\.protobuf\.(Struct|(List|Double|Float|U?Int(32|64)|Bool|String|Bytes)Value)$/.test(name)) return field(1);
    switch (name) {
      case ".google.protobuf.Timestamp":
        return json.time(nanos(), 9).replace(/\.?(000)+Z/, "Z");
      case ".google.protobuf.Duration":
        return `"${json.scaled(nanos(), 9).replace(/\.?(000)+$/, "")}s"`;
      case ".google.protobuf.Value": {
        const id = [...fields.keys()].at(-1) ?? 1;
        return id === 1 ? "null" : field(id);
      }
      case ".google.protobuf.Any": {
        const url = field(1);
        const packed = this.types.get(`.${url.slice(url.lastIndexOf("/") + 1, -1)}`);
        return `{"@type":${url},"value":${this.value(packed instanceof Type ? packed : undefined, fields.get(2))}}`;
      }
      case ".confluent.type.Decimal": {
        const text = json.decimal(fields.get(1)?.at(-1)?.bytes ?? new Uint8Array(), Number(field(3)));
        this.budget.spend(text.length);
        return text;
      }
      default:
        return undefined;
    }
  }
}

const mismatch = () => new Error("a field has another type than in the schema");
