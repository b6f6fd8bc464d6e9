// Values that all tabs share. If the browser's storage is blocked or full, they last until the page is reloaded.

const fallback = new Map<string, string>();

export function remember(name: string, value: string): void {
  try {
    localStorage.setItem(name, value);
  } catch {
    fallback.set(name, value);
  }
}

export function recall(name: string): string | null {
  try {
    return fallback.get(name) ?? localStorage.getItem(name);
  } catch {
    return null;
  }
}
