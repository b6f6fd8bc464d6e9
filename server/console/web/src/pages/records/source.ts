// Loads whole records of a topic, and the schemas that they name.

import { useEffect, useMemo, useState } from "preact/hooks";
import { ApiError, get } from "../../api/client";
import type { Schema, TopicRecord } from "../../api/records";
import { type Codec, codecOf, type Content, contentOf, schemaId } from "../../decode/content";
import { useParam, useSession } from "../../ui";

export type PartName = "key" | "value";
/** The formats that the user has chosen. An empty one is detected. */
type Formats = Record<PartName, string>;

/** Binary keys can look as if each one named another schema. Keys and values each have this limit, so neither displaces the other. */
const SCHEMAS_MAX = 100;
const BUSY_ATTEMPTS = 12;
const BUSY_PAUSE_MS = 300;

export class Source {
  readonly topic: string;
  readonly formats: Formats;
  private readonly hasRegistry: boolean;
  private readonly lookups = {
    key: new Map<number, Promise<Codec | string>>(),
    value: new Map<number, Promise<Codec | string>>(),
  };

  constructor(topic: string, formats: Formats, hasRegistry: boolean) {
    this.topic = topic;
    this.formats = formats;
    this.hasRegistry = hasRegistry;
  }

  /** The parameters that name a record. */
  place({ partition, offset }: TopicRecord) {
    return { topic: this.topic, partition, offset };
  }

  /** Undefined without a schema ID. Each lookup waits for the previous one, which leaves a worker for browsing. */
  codec(record: TopicRecord, name: PartName): Promise<Codec | string> | undefined {
    const [id, lookups] = [schemaId(record[name]), this.lookups[name]];
    if (!id || !this.hasRegistry || this.formats[name]) return undefined;
    if (!lookups.has(id) && lookups.size < SCHEMAS_MAX) {
      lookups.set(id, Promise.resolve([...lookups.values()].at(-1)).then(() => this.load(record, name)));
    }
    return lookups.get(id) ?? Promise.resolve(`The list names more than ${SCHEMAS_MAX} schemas. Open the link of this record.`);
  }

  private async load(record: TopicRecord, part: PartName): Promise<Codec | string> {
    for (let attempt = 1; ; attempt++) {
      try {
        return codecOf(await get<Schema>("records/schema", { ...this.place(record), part }));
      } catch (cause) {
        const { code, message, remedy } = ApiError.from(cause);
        if (code !== "registry_busy" || attempt === BUSY_ATTEMPTS) return `${message} ${remedy ?? ""}`;
      }
      await new Promise((resume) => setTimeout(resume, BUSY_PAUSE_MS));
    }
  }
}

/** The formats are in the URL. A new `generation` forgets the schemas. */
export function useSource(topic: string, generation = 0): Source {
  const { has_schema_registry } = useSession();
  const [key, value] = [useParam("key_as")[0], useParam("value_as")[0]];
  return useMemo(() => new Source(topic, { key, value }, has_schema_registry), [topic, key, value, generation]);
}

/** The bytes at once, and the decoded form when its schema has arrived. */
export function useContent(source: Source, record: TopicRecord, name: PartName): Content | null {
  const [loaded, setLoaded] = useState<{ id?: number; codec?: Codec | string }>({});
  const part = record[name];
  const id = schemaId(part);
  useEffect(() => void source.codec(record, name)?.then((codec) => setLoaded({ id, codec })), [source, id]);
  return useMemo(() => part && contentOf(part, loaded.id === id ? loaded.codec : undefined, source.formats[name]), [part, loaded, source]);
}
