// Buttons and labelled form fields.

import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";
import { Icon, type IconName } from "./icon";
import { visible } from "./text";

export interface ButtonProps {
  onClick?: () => unknown;
  kind?: "primary" | "danger" | "quiet";
  submit?: boolean;
  disabled?: boolean;
  children: ComponentChildren;
}

export function Button({ onClick, kind, submit, disabled, children }: ButtonProps) {
  return (
    <button type={submit ? "submit" : "button"} class={`button ${kind ?? ""}`} disabled={disabled} onClick={() => onClick?.()}>
      {children}
    </button>
  );
}

export function IconButton({ icon, label, expanded, onClick }: { icon: IconName; label: string; expanded?: boolean; onClick: () => void }) {
  return (
    <button type="button" class="button quiet square" aria-label={label} title={label} aria-expanded={expanded} onClick={onClick}>
      <Icon name={icon} />
    </button>
  );
}

export function Form({ onSubmit, stacked, children }: { onSubmit?: () => unknown; stacked?: boolean; children: ComponentChildren }) {
  function submit(event: Event) {
    event.preventDefault();
    event.stopPropagation();
    onSubmit?.();
  }
  return <form class={stacked ? "stack" : "row"} onSubmit={submit}>{children}</form>;
}

interface FieldProps<T> {
  label: ComponentChildren;
  value: T;
  onChange: (value: NoInfer<T>) => void;
  hint?: ComponentChildren;
  disabled?: boolean;
}

interface TextProps extends FieldProps<string> {
  placeholder?: string;
  required?: boolean;
}

interface InputProps extends TextProps {
  type?: string;
  min?: number;
  max?: number;
  autocomplete?: string;
  suggestions?: readonly string[];
}

type Control = (attributes: { id: string; "aria-describedby"?: string }) => ComponentChildren;

function Field({ label, hint, children }: { label: ComponentChildren; hint: ComponentChildren; children: Control }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, "aria-describedby": hint ? `${id}-hint` : undefined })}
      {hint && <p class="hint" id={`${id}-hint`}>{hint}</p>}
    </div>
  );
}

export function Input({ label, hint, onChange, suggestions, ...rest }: InputProps) {
  const list = useId();
  return (
    <Field label={label} hint={hint}>
      {(attributes) => (
        <>
          <input
            autocomplete={rest.type === "password" ? "new-password" : "off"}
            autocapitalize="off"
            spellcheck={false}
            step="any"
            list={suggestions && list}
            onInput={(event) => onChange(event.currentTarget.value)}
            {...attributes}
            {...rest}
          />
          {suggestions && <datalist id={list}>{suggestions.map((value) => <option value={value} />)}</datalist>}
        </>
      )}
    </Field>
  );
}

export function TextArea({ label, hint, onChange, ...rest }: TextProps & { rows?: number }) {
  return (
    <Field label={label} hint={hint}>
      {(attributes) => (
        <textarea rows={4} spellcheck={false} onInput={(event) => onChange(event.currentTarget.value)} {...attributes} {...rest} />
      )}
    </Field>
  );
}

type Options<T, Label> = readonly (readonly [T, Label])[];

export function Select<T extends string>({ label, hint, onChange, options, ...rest }: FieldProps<T> & { options: Options<T, string> }) {
  return (
    <Field label={label} hint={hint}>
      {(attributes) => (
        <select onChange={(event) => onChange(event.currentTarget.value as T)} {...attributes} {...rest}>
          {options.map(([value, text]) => <option key={value} value={value}>{visible(text)}</option>)}
        </select>
      )}
    </Field>
  );
}

export function Checkbox({ label, onChange, ...rest }: Omit<FieldProps<boolean>, "value" | "hint"> & { checked: boolean }) {
  return (
    <label class="checkbox">
      <input type="checkbox" onChange={(event) => onChange(event.currentTarget.checked)} {...rest} />
      {label}
    </label>
  );
}

/** A choice among a few options that are all visible. */
export function Segments<T extends string>(props: FieldProps<T> & { label: string; options: Options<T, ComponentChildren> }) {
  return (
    <div class="segments" role="group" aria-label={props.label}>
      {props.options.map(([value, text]) => (
        <button type="button" key={value} aria-pressed={value === props.value} onClick={() => props.onChange(value)}>{text}</button>
      ))}
    </div>
  );
}
