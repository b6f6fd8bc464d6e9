// Text, most of which comes from clients and must not be able to disguise itself or its neighbours.

import type { ComponentChildren } from "preact";
import * as format from "./format";
import { groupUrl, topicUrl } from "./router";

export type Tone = "good" | "warning" | "bad" | "info" | "neutral";

/** Control and format characters, except the two joiners that emoji and some scripts need. */
const INVISIBLE = /(?!\u200c|\u200d)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const SHOWN_LENGTH = 250;
const TOOLTIP_LENGTH = 2000;

/** Replaces invisible characters, including those that reverse the direction of text, with escape sequences. */
export function visible(text: string): string {
  return text.replace(INVISIBLE, (character) => {
    if (character < " ") return JSON.stringify(character).slice(1, -1);
    return character.replace(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
  });
}

/** Like `visible`, but keeps line breaks and tabs. */
export const visibleLines = (text: string) => text.replace(/[^\n\t]+/g, visible);

export function Text({ value, mono }: { value: string | null | undefined; mono?: boolean }) {
  if (!value) return <Muted>{value === "" ? <i>empty</i> : format.UNKNOWN}</Muted>;
  return (
    <bdi class={mono ? "text mono" : "text"} title={value.length > 20 ? visible(value.slice(0, TOOLTIP_LENGTH)) : undefined}>
      {visible(value.slice(0, SHOWN_LENGTH))}
      {value.length > SHOWN_LENGTH && "…"}
    </bdi>
  );
}

/** Keeps browsers from breaking a line after the hyphens of a flag. */
export function withWholeFlags(command: string): ComponentChildren {
  return command.split(/(?<= )(--[a-z-]{1,24})/).map((part, index) => (index % 2 ? <span class="flag">{part}</span> : part));
}

/** A sentence from the broker, with commands and settings in backticks. */
export function Prose({ text }: { text: string }) {
  return <>{visible(text).split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code>{withWholeFlags(part)}</code> : part))}</>;
}

/** Turns a message in the style of the broker's log into a sentence. A setting at its start keeps its case. */
export function sentence(message: string): string {
  return message.replace(/^[a-z](?=[a-z]*,? )/, (letter) => letter.toUpperCase()) + (/[.?!]$/.test(message) ? "" : ".");
}

export function TopicLink({ name }: { name: string }) {
  return <a href={topicUrl(name)}><Text value={name} /></a>;
}

export function GroupLink({ name }: { name: string }) {
  return <a href={groupUrl(name)}><Text value={name} /></a>;
}

export function Muted({ children }: { children: ComponentChildren }) {
  return <span class="muted">{children}</span>;
}

export function Time({ ms }: { ms: number | null | undefined }) {
  return <time title={format.dateTime(ms)}>{format.ago(ms)}</time>;
}

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}
