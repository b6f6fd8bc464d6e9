// Finds the Protobuf message that the indexes of Confluent's wire format name.
//
// Serializers disagree. Most count the messages of protoc's descriptor, which has a hidden one in the place of each `map` field.
// Java's counts those in the text of the schema.

import type { Reader } from "./reader";

/** The messages in a file or in a message, in their order. Null is a `map` field. */
type Outline = ({ name: string; nested: Outline } | null)[];

const COMMENTS_AND_STRINGS = /\/\/.*|\/\*[^]*?\*\/|"[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*'/g;
const DECLARATIONS = /\bmessage\s+(\w+)\s*\{|\bgroup\s+(\w+)\s*=[^{;]*\{|\bmap\s*<|[{}]/g;

/** Reads a valid schema. protobuf.js does not keep the order of fields relative to messages. */
export function outlineOf(text: string): Outline {
  const file: Outline = [];
  const open: Outline[] = [];
  for (const [token, message, name = message] of text.replace(COMMENTS_AND_STRINGS, " ").matchAll(DECLARATIONS)) {
    const scope = open.at(-1) ?? file;
    if (name) {
      const nested: Outline = [];
      scope.push({ name, nested });
      open.push(nested);
    } else if (token === "{") open.push(scope);
    else if (token === "}") open.pop();
    else scope.push(null);
  }
  return file;
}

/** The names, without the package, of the one or two messages that the indexes can mean. The one by protoc's count is first. */
export function readMessageNames(reader: Reader, file: Outline): string[] {
  let paths = [true, false].map((countsMaps) => ({ countsMaps, name: "", scope: file }));
  // The indexes lead to the message through those that enclose it. None means the first one.
  const count = reader.zigzag();
  for (let level = 0; level === 0 || level < count; level++) {
    const index = count ? reader.zigzag() : 0n;
    paths = paths.flatMap(({ countsMaps, name, scope }) => {
      const message = (countsMaps ? scope : scope.filter(Boolean))[Number(index)];
      return message ? { countsMaps, name: `${name}.${message.name}`, scope: message.nested } : [];
    });
    if (!paths.length) throw new Error(`the schema has no message number ${index}`);
  }
  return [...new Set(paths.map((path) => path.name.slice(1)))];
}
