// Feeds changed samples and schemas to the console's decoders: `schema_fuzzer.mjs BUNDLE SECONDS SEED`.
// They must return JSON or a sentence, within a second of processor time.

import assert from "node:assert";
import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import process from "node:process";
import { URL } from "node:url";

const [bundle, seconds, seed] = process.argv.slice(2);
const { codecOf, contentOf } = await import(bundle);
const { answers, records } = JSON.parse(readFileSync(new URL("schema_samples.json", import.meta.url)));
const RECORDS_PER_SCHEMA = 100;
const LARGE_VARINTS = [2, 4, 9].flatMap((size) => [254, 255].map((first) => [first, ...Array(size - 1).fill(255), 1]));

let state = Number(seed);
function below(limit) {
  state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
  return Math.floor((state / 2 ** 32) * limit);
}
const oneOf = (items) => items[below(items.length)];

/** Replaces a few places with nothing, with new items, or with repetitions of another place. */
function changed(original, newItems) {
  const items = [...original];
  for (let left = 1 + below(3); left; left--) {
    const repeated = () => Array(oneOf([1, 1, 2, 300])).fill(items.slice(below(items.length)).slice(0, 1 + below(20))).flat();
    items.splice(below(items.length + 1), oneOf([0, 1, 1, 1, 4]), ...oneOf([() => [], newItems, newItems, repeated])());
  }
  return items;
}

function nextSchema(id) {
  const { schema, schemaType = "AVRO", references = [] } = answers[`/schemas/ids/${id}`];
  const words = schema.split(/\b/);
  const text = below(4) ? changed(words, () => [oneOf([...words, "-1", "1e9"])]).join("") : schema;
  const imported = references.map((it) => answers[`/subjects/${encodeURIComponent(it.subject)}/versions/${it.version}`].schema);
  return { format: schemaType, texts: [text, ...imported] };
}

function guarded(input, work) {
  const began = process.cpuUsage();
  try {
    const result = work();
    assert(process.cpuUsage(began).user < 1e6, "too slow");
    return result;
  } catch (cause) {
    throw new Error(`fails for ${JSON.stringify(input)}`, { cause });
  }
}

let [inputs, decoded] = [0, 0];
while (process.uptime() < Number(seconds)) {
  const { id, hex } = oneOf(records);
  const schema = nextSchema(id);
  const codec = guarded(schema, () => codecOf(schema));
  for (let left = typeof codec === "string" ? 0 : RECORDS_PER_SCHEMA; left; left--, inputs++) {
    const bytes = Buffer.from([0, 0, 0, 0, id, ...changed(Buffer.from(hex, "hex"), () => (below(4) ? [below(256)] : oneOf(LARGE_VARINTS)))]);
    const part = { base64: bytes.toString("base64"), size: bytes.length };
    guarded({ schema, part }, () => {
      const content = contentOf(part, codec);
      if (content.problem) return;
      JSON.parse(content.text);
      decoded++;
    });
  }
}
assert(decoded > 0 && decoded < inputs, `${decoded} of ${inputs} inputs are valid`);
process.stdout.write(`${inputs} inputs, ${decoded} valid\n`);
