// Reads the primitives of Avro and Protobuf, and bounds the work that bad data or a bad schema can cause.

/** Turns what follows the schema ID into JSON text, or throws. */
export type Decode = (bytes: Uint8Array) => string;

export interface Decoded {
  text: string;
  /** Another message of the schema that the producer may have meant, and that fits the data equally well. */
  alternative?: { name: string; text: string };
}

const DEPTH_MAX = 200;
/** Work is counted in characters of output. Values can take no bytes, and a name in a schema can be very long. */
const WORK_MIN = 200_000;
const WORK_PER_BYTE = 200;
const WORK_MAX = 32_000_000;
const WORK_PER_VALUE = 16;

export class Budget {
  private left: number;
  private depth = 0;

  constructor(bytes: Uint8Array) {
    this.left = Math.min(WORK_MAX, WORK_MIN + WORK_PER_BYTE * bytes.length);
  }

  spend(work = WORK_PER_VALUE): void {
    if ((this.left -= work) < 0) throw new Error("it has too many values");
  }

  /** Quotes a name from the schema. */
  name(name: string): string {
    const quoted = JSON.stringify(name);
    this.spend(quoted.length);
    return quoted;
  }

  nested<T>(read: () => T): T {
    this.spend();
    if (++this.depth > DEPTH_MAX) throw new Error("it is nested too deeply");
    const value = read();
    this.depth--;
    return value;
  }
}

export class Reader {
  readonly bytes: Uint8Array;
  at = 0;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  get left(): number {
    return this.bytes.length - this.at;
  }

  take(count: number | bigint): Uint8Array {
    if (!(count >= 0 && count <= this.left)) throw new Error("it ends too early");
    return this.bytes.subarray(this.at, (this.at += Number(count)));
  }

  view(count: number): DataView {
    return new DataView(this.bytes.buffer, this.take(count).byteOffset, count);
  }

  varint(): bigint {
    for (let value = 0n, shift = 0n; shift < 70n; shift += 7n) {
      const byte = this.bytes[this.at++];
      if (byte === undefined) throw new Error("it ends too early");
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return BigInt.asUintN(64, value);
    }
    throw new Error("a number has more than 64 bits");
  }

  zigzag(): bigint {
    const value = this.varint();
    return (value >> 1n) ^ -(value & 1n);
  }
}

/** The item that the data selects from a list in the schema. */
export function choose<T>(items: readonly T[], index: bigint, what: string): T {
  const item = items[Number(index)];
  if (item === undefined) throw new Error(`the schema has no ${what} number ${index}`);
  return item;
}
