// Files that the page makes in the browser.

export type Cell = string | number | boolean | null | undefined;

export function download(fileName: string, content: string | Uint8Array): void {
  // With this type, no browser displays the contents as a document of the console's origin.
  const blob = new Blob([typeof content === "string" ? content : content.slice()], { type: "application/octet-stream" });
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement("a"), { href, download: fileName.replace(/[^\w.-]+/g, "-") }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/**
 * The places where a spreadsheet would start to read a formula. Depending on its locale, it also splits at semicolons and tabs,
 * and then ignores our quotes.
 */
const FORMULA = /(^|[;\t\r\n])(?=[\s\p{Cc}\p{Cf}"]{0,64}[=+\-@＝＋－＠]|[\s\p{Cc}\p{Cf}"]{65})/gu;

function csvField(cell: Cell): string {
  return typeof cell === "string" ? `"${cell.replace(FORMULA, "$1'").replaceAll('"', '""')}"` : String(cell ?? "");
}

/** The byte order mark tells Excel that the file is UTF-8. */
export function exportCsv(fileName: string, rows: readonly (readonly Cell[])[]): void {
  download(fileName, "\ufeff" + rows.map((row) => row.map(csvField).join(",") + "\r\n").join(""));
}
