// A modal dialog, which is open for as long as it is rendered, and the message that confirms an action.

import type { ComponentChildren } from "preact";
import { useEffect, useId, useLayoutEffect, useRef } from "preact/hooks";
import { IconButton } from "./forms";
import { Icon } from "./icon";
import { Store, useStore } from "./store";
import { Text, type Tone } from "./text";

export interface DialogProps {
  title: ComponentChildren;
  onClose: () => void;
  wide?: boolean;
  children?: ComponentChildren;
}

export function Dialog({ title, onClose, wide, children }: DialogProps) {
  const ref = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("input, select, textarea")?.focus();
    // Closing returns the focus to the button that opened the dialog.
    return () => dialog?.close();
  }, []);
  return (
    <dialog ref={ref} class={wide ? "large" : undefined} aria-labelledby={id} onClose={() => ref.current && onClose()}>
      <header>
        <h2 id={id}>{typeof title === "string" ? <Text value={title} /> : title}</h2>
        <IconButton icon="close" label="Close" onClick={onClose} />
      </header>
      <div class="stack">{children}</div>
    </dialog>
  );
}

type ToastTone = Extract<Tone, "good" | "bad">;
const toast = new Store<{ text: string; tone: ToastTone } | null>(null);

export const announce = (text: string, tone: ToastTone = "good") => toast.set({ text, tone });

export function Toast() {
  const message = useStore(toast);
  useEffect(() => {
    const timer = setTimeout(() => toast.set(null), 6000);
    return () => clearTimeout(timer);
  }, [message]);
  return (
    <div role="status">
      {message && <p class={`toast ${message.tone}`}><Icon name={message.tone} /><Text value={message.text} /></p>}
    </div>
  );
}
