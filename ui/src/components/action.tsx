// Buttons that change the cluster, after a confirmation.

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../api/client";
import { offlineSince } from "../state/live";
import { Store, useStore } from "../state/store";
import { type Children, Command, Failure } from "./basics";

export const toast = new Store("");
const TOAST_MS = 5000;
let toastTimer: ReturnType<typeof setTimeout> | undefined;

export function announce(text: string): void {
  toast.set(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => toast.set(""), TOAST_MS);
}

/** Open for as long as it is rendered. The browser traps the focus and handles Escape. */
export function Modal({ label, onClose, children, kind }: Children & { label: string; onClose: () => void; kind?: string }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    return () => element?.close();
  }, []);
  return (
    <dialog ref={dialog} class={kind} aria-label={label} onClose={onClose}>
      {children}
    </dialog>
  );
}

export interface Task {
  isBusy: boolean;
  error?: ApiError;
  run: (work: () => Promise<unknown>) => Promise<void>;
}

/** Tracks a request that the user started. */
export function useTask(): Task {
  const [state, setState] = useState<Omit<Task, "run">>({ isBusy: false });
  const run = async (work: () => Promise<unknown>): Promise<void> => {
    setState({ isBusy: true });
    setState({ isBusy: false, error: await work().then(() => undefined, asApiError) });
  };
  return { ...state, run };
}

interface Props extends Children {
  label: string;
  /** The heading of the dialog. */
  question: string;
  done: string;
  kind?: "primary" | "danger";
  command?: string;
  run: (form: FormData) => Promise<unknown>;
}

function Confirmation({ label, question, done, kind, command, run, children, onClose }: Props & { onClose: () => void }): VNode {
  const task = useTask();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    void task.run(async () => {
      await run(form);
      announce(done);
      onClose();
    });
  };
  return (
    <Modal label={question} onClose={onClose}>
      <form onSubmit={submit}>
        <h2>{question}</h2>
        {children}
        {task.error && <Failure error={task.error} />}
        <div class="row end">
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <button type="submit" class={kind ?? "primary"} disabled={task.isBusy}>
            {label}
          </button>
        </div>
        {command && <Command text={command} />}
      </form>
    </Modal>
  );
}

/** The children are the dialog's text and form fields. */
export function Action(props: Props): VNode {
  // The dialog keeps the props that it was opened with, so that the user confirms what they read.
  const [opened, setOpened] = useState<Props>();
  const isOffline = useStore(offlineSince) !== undefined;
  return (
    <>
      <button type="button" class={props.kind} disabled={isOffline} onClick={() => setOpened(props)}>
        {props.label}
      </button>
      {opened && <Confirmation {...opened} onClose={() => setOpened(undefined)} />}
    </>
  );
}
