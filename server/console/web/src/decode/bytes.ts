// Bytes as text and as hex.

export function fromBase64(base64: string): Uint8Array {
  const text = atob(base64);
  return new Uint8Array(text.length).map((_, index) => text.charCodeAt(index));
}

/** Undefined for binary data. Truncated bytes may end within a character. */
export function asText(bytes: Uint8Array, isTruncated: boolean): string | undefined {
  // Small binary numbers are valid UTF-8 too, but no text has these control characters.
  if (bytes.some((byte) => byte < 7)) return undefined;
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isTruncated });
  } catch {
    return undefined;
  }
}

export function hex(bytes: Uint8Array): string {
  const digits = new Uint8Array(bytes.length * 2);
  bytes.forEach((byte, index) => {
    digits[2 * index] = "0123456789abcdef".charCodeAt(byte >> 4);
    digits[2 * index + 1] = "0123456789abcdef".charCodeAt(byte & 15);
  });
  return new TextDecoder().decode(digits);
}

export function hexDump(bytes: Uint8Array): string {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const letters = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${hex(line).replace(/../g, "$& ").padEnd(49)}${letters}`);
  }
  return lines.join("\n");
}
