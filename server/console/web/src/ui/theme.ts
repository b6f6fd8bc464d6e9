// The colour scheme, which follows the system unless the user has chosen one.

import { recall, remember } from "../storage";
import { Store } from "./store";

export type Theme = "system" | "light" | "dark";

const KEY = "millrace-theme";
const system = matchMedia("(prefers-color-scheme: dark)");

export const theme = new Store<Theme>("system");
export const systemIsDark = new Store(system.matches);

export function setTheme(choice: Theme): void {
  document.documentElement.dataset.theme = choice;
  theme.set(choice);
  remember(KEY, choice);
}

export function startTheme(): void {
  const stored = recall(KEY);
  if (stored === "light" || stored === "dark") setTheme(stored);
  system.addEventListener("change", () => systemIsDark.set(system.matches));
}
