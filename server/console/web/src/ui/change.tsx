// Every change goes through one dialog, which shows its preview, its loss and its command before it is made.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { ApiError, type Change, post } from "../api/client";
import { Command } from "./code";
import { announce, Dialog, type DialogProps } from "./dialog";
import { Button, type ButtonProps, Form, Input } from "./forms";
import { reloadAll, useDebounced } from "./query";
import { useSession } from "./session";
import { Callout, Failure, Loading } from "./states";
import { visible } from "./text";

interface ChangeButtonProps extends Pick<ButtonProps, "kind" | "disabled"> {
  label: ComponentChildren;
  dialog: (close: () => void) => ComponentChildren;
}

export function ChangeButton({ label, dialog, ...button }: ChangeButtonProps) {
  const [isOpen, setOpen] = useState(false);
  if (useSession().read_only) return null;
  return (
    <>
      <Button {...button} onClick={() => setOpen(true)}>{label}</Button>
      {isOpen && dialog(() => setOpen(false))}
    </>
  );
}

interface ChangeDialogProps<R> extends DialogProps {
  action: string;
  path: string;
  /** `null` while the form is incomplete. */
  body: object | null;
  done: string;
  onDone?: (result: R & Change) => void;
  preview?: (result: R & Change) => ComponentChildren;
  /** Fields for the real request that make it do exactly what the preview showed. */
  pin?: (preview: R & Change) => object;
}

function usePreview<R>(path: string, body: object | null) {
  const request = body && path + JSON.stringify(body);
  const isSettled = useDebounced(request) === request;
  const [attempt, setAttempt] = useState(0);
  const [last, setLast] = useState<{ request?: string; plan?: R & Change; error?: ApiError }>({});
  useEffect(() => {
    if (!request || !isSettled) return;
    const pending = new AbortController();
    post<R & Change>(path, { ...body, preview: true }, pending.signal).then(
      (plan) => setLast({ request, plan }),
      (cause: unknown) => pending.signal.aborted || setLast({ request, error: ApiError.from(cause) }),
    );
    return () => pending.abort();
  }, [request, isSettled, attempt]);
  return { ...(request ? last : {}), isCurrent: last.request === request, retry: () => setAttempt(attempt + 1) };
}

export function ChangeDialog<R = Change>({ action, path, body, done, onDone, preview, pin, children, ...dialog }: ChangeDialogProps<R>) {
  const { plan, error, isCurrent, retry } = usePreview<R>(path, body);
  const [typed, setTyped] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [failure, setFailure] = useState<ApiError>();
  useLayoutEffect(() => setFailure(undefined), [isCurrent]);
  // Users cannot type a control character, so the name is compared as it is shown.
  const name = plan?.confirm == null ? null : visible(plan.confirm);
  const isReady = plan && isCurrent && !isBusy && (name === null || typed === name);

  async function apply() {
    if (!isReady) return;
    setBusy(true);
    try {
      const result = await post<R & Change>(path, { ...body, ...pin?.(plan), confirm: plan.confirm ?? undefined });
      dialog.onClose();
      announce(done);
      onDone?.(result);
      reloadAll();
      // This node may learn of the change a moment after the controller has confirmed it.
      setTimeout(reloadAll, 1000);
    } catch (cause) {
      const found = ApiError.from(cause);
      const doubt = "The change may have taken effect, so check before you repeat it.";
      setFailure(found.code === "unreachable" ? new ApiError(0, found.code, "The connection to the broker was lost", doubt) : found);
      retry();
    }
    setBusy(false);
  }

  return (
    <Dialog {...dialog}>
      <Form stacked onSubmit={apply}>
        {children}
        {body && !plan && (error ? <Failure error={error} retry={retry} /> : <Loading />)}
        {plan && (
          <div class="stack" aria-busy={!isCurrent}>
            {preview?.(plan)}
            {plan.loss && <div role="alert"><Callout tone="warning">{visible(plan.loss)}</Callout></div>}
            {name !== null && <Input label={<>Type <code>{name}</code> to confirm</>} value={typed} onChange={setTyped} />}
            <Command text={plan.command} />
          </div>
        )}
        {failure && failure.message !== error?.message && <Failure error={failure} />}
        <footer>
          <Button onClick={dialog.onClose}>Cancel</Button>
          <Button submit kind={name === null ? "primary" : "danger"} disabled={!isReady}>{isBusy ? "Working…" : action}</Button>
        </footer>
      </Form>
    </Dialog>
  );
}
