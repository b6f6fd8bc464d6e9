// Numbers and times as text. An unknown value is a dash, never a zero.

type Format = (value: number | null | undefined) => string;

export const UNKNOWN = "–";
const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const digits = (value: number) => String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(value < 1 ? 2 : 3)));
const padded = (...parts: number[]) => parts.map((part) => String(part).padStart(2, "0"));

function ifKnown(format: (value: number) => string): Format {
  return (value) => (value == null || !Number.isFinite(value) ? UNKNOWN : format(value));
}

export const count = ifKnown((value) => whole.format(value));
export const compact = ifKnown((value) => (Math.abs(value) < 1 ? digits(value) : short.format(value)));
export const rate = ifKnown((value) => `${compact(value)}/s`);
export const percent = ifKnown((share) => `${share < 0.1 ? Number((share * 100).toFixed(1)) : Math.round(share * 100)}%`);
export const plural = (value: number, noun: string, nouns = `${noun}s`) => `${count(value)} ${value === 1 ? noun : nouns}`;

export const bytes = ifKnown((value) => {
  for (const unit of ["B", "KiB", "MiB", "GiB", "TiB"]) {
    if (Math.abs(value) < 1023.5) return `${digits(value)} ${unit}`;
    value /= 1024;
  }
  return `${digits(value)} PiB`;
});
export const byteRate = ifKnown((value) => `${bytes(value)}/s`);

export const seconds = ifKnown((value) => {
  const pair = (total: number, base: number, large: string, small: string) =>
    `${count(Math.floor(total / base))} ${large}${total % base ? ` ${total % base} ${small}` : ""}`;
  if (value < 59.5) return `${Number(value.toFixed(value < 1 ? 2 : value < 10 ? 1 : 0))} s`;
  if (value < 600) return pair(Math.round(value), 60, "min", "s");
  if (value < 3570) return `${Math.round(value / 60)} min`;
  if (value < 86_400) return pair(Math.round(value / 60), 60, "h", "min");
  return value < 864_000 ? pair(Math.round(value / 3600), 24, "d", "h") : `${count(value / 86_400)} d`;
});
export const millis = ifKnown((value) => (value < 999.5 ? `${digits(value)} ms` : seconds(value / 1000)));

export const clock = ifKnown((ms) => {
  const date = new Date(ms);
  return padded(date.getHours(), date.getMinutes(), date.getSeconds()).join(":");
});

/** In the browser's time zone. Producers can set timestamps that are outside the range of a date. */
export const dateTime = ifKnown((ms) => {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return `${ms} ms`;
  return `${padded(date.getFullYear(), date.getMonth() + 1, date.getDate()).join("-")} ${clock(ms)}`;
});

export const ago = ifKnown((ms) => {
  const age = Math.round((Date.now() - ms) / 1000);
  if (age < -60 || age > 86_400) return dateTime(ms);
  return age < 2 ? "just now" : `${seconds(age < 60 ? age : age - (age % 60))} ago`;
});
