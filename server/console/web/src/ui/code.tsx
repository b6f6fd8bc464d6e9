// Commands and other text that users copy.

import { useRef, useState } from "preact/hooks";
import { Icon } from "./icon";
import { visibleLines, withWholeFlags } from "./text";

async function copy(text: string, near: HTMLElement | null): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Pages from other machines have no clipboard API without TLS. The field must be inside an open dialog to be selectable.
    const field = Object.assign(document.createElement("textarea"), { value: text, className: "spoken" });
    near?.after(field);
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    near?.focus();
    return isCopied;
  }
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [outcome, setOutcome] = useState<string>();
  const button = useRef<HTMLButtonElement>(null);
  async function click() {
    setOutcome((await copy(text, button.current)) ? "Copied" : "Cannot copy");
    setTimeout(() => setOutcome(undefined), 2000);
  }
  return (
    <button type="button" class="button quiet" aria-live="polite" ref={button} onClick={() => void click()}>
      <Icon name="copy" />{outcome ?? label}
    </button>
  );
}

export function Code({ text }: { text: string }) {
  return <div class="code"><pre>{visibleLines(text)}</pre><CopyButton text={text} /></div>;
}

export function Command({ text, label = "The same on the command line" }: { text: string; label?: string }) {
  return (
    <div class="field">
      <span class="hint">{label}</span>
      <div class="code"><pre>{withWholeFlags(visibleLines(text))}</pre><CopyButton text={text} /></div>
      {text.includes(" client.properties") && <p class="hint">client.properties is a file of yours with a client’s security settings.</p>}
    </div>
  );
}
