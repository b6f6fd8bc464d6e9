// Bars that show parts of a whole. Preact sets their widths through the CSSOM, which the content security policy allows.

import type { Tone } from "./text";

export function Meter({ value, max, label, tone = "info" }: { value: number; max: number; label: string; tone?: Tone }) {
  const percent = max > 0 ? Math.min(100, (100 * value) / max) : 0;
  return (
    <div class={`meter ${tone}`} role="meter" aria-label={label} aria-valuenow={Math.round(percent)}>
      <span style={{ width: `${percent}%` }} />
    </div>
  );
}

export const seriesClass = (index: number) => `series-${(index % 6) + 1}`;

export function Shares({ parts, format }: { parts: readonly { label: string; value: number }[]; format: (value: number) => string }) {
  const total = parts.reduce((sum, part) => sum + part.value, 0) || 1;
  return (
    <div class="shares">
      <div class="meter" aria-hidden="true">
        {parts.map((part, index) => <span class={seriesClass(index)} style={{ width: `${(100 * part.value) / total}%` }} />)}
      </div>
      <ul class="legend">
        {parts.map((part, index) => <li><i class={seriesClass(index)} />{part.label} <b>{format(part.value)}</b></li>)}
      </ul>
    </div>
  );
}
