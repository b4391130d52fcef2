// Runs a command in a task. The terminal emulator is loaded on first use.

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { url } from "../../api/client";
import type { Allocation } from "../../api/types";
import { Empty, Notice } from "../../components/basics";
import { useTaskSelect } from "./task-select";

/** Splits at spaces outside quotes. */
function words(line: string): string[] {
  return (line.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

export function Exec({ alloc }: { alloc: Allocation }): VNode {
  const [task, taskSelect] = useTaskSelect(alloc);
  const [session, setSession] = useState<{ target: string }>();
  const [ending, setEnding] = useState("");
  const screen = useRef<HTMLDivElement>(null);

  useEffect(() => {
    const element = screen.current;
    if (!session || !element) return;
    const closing = new AbortController();
    import("../../terminal/session").then(
      ({ openTerminal }) => closing.signal.aborted || openTerminal(element, session.target, closing.signal, setEnding),
      () => setEnding("The terminal could not be loaded. Reload the page."),
    );
    return () => closing.abort();
  }, [session]);

  const isOpen = session !== undefined && !ending;
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const command = JSON.stringify(words(String(new FormData(event.currentTarget as HTMLFormElement).get("command"))));
    setEnding("");
    setSession(
      isOpen
        ? undefined
        : { target: url("/v1/client/allocation/{id}/exec", { id: alloc.ID, task, command, tty: true, ws_handshake: true }) },
    );
  };
  const isRunning = alloc.TaskStates?.[task]?.State === "running";
  return (
    <>
      <form class="toolbar" onSubmit={submit}>
        {taskSelect}
        <input name="command" class="grow" aria-label="Command" required defaultValue="/bin/sh" autocapitalize="off" spellcheck={false} />
        <button type="submit" class={isOpen ? undefined : "primary"} disabled={!isOpen && !isRunning}>
          {isOpen ? "Disconnect" : "Connect"}
        </button>
      </form>
      {ending && <Notice tone="warn">{ending}</Notice>}
      {session ? (
        <>
          <div class="screen">
            <div ref={screen} />
          </div>
          <p class="muted">Shift-Escape moves the focus out of the terminal.</p>
        </>
      ) : (
        <Empty>{isRunning ? "Connect to run the command inside the task." : "The task is not running."}</Empty>
      )}
    </>
  );
}
