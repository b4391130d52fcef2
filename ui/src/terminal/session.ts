// Connects xterm.js to the exec WebSocket.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { token } from "../api/client";
import type { Schemas } from "../api/types";
import { toBase64 } from "../lib/format";
import { redirectInlineStyles } from "./styles";

/** Keeps a large paste below the API's frame limit. */
const INPUT_CHUNK_BYTES = 16 * 1024;

/** Runs until `signal` aborts. `onEnd` receives why the command or the connection ended. */
export function openTerminal(element: HTMLElement, target: string, signal: AbortSignal, onEnd: (reason: string) => void): void {
  const { fontFamily, backgroundColor, color } = getComputedStyle(element);
  const terminal = new Terminal({
    theme: { background: backgroundColor, foreground: color },
    fontFamily,
    fontSize: 13,
    minimumContrastRatio: 4.5,
    scrollback: 5000,
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  redirectInlineStyles(signal);
  terminal.open(element);
  terminal.attachCustomKeyEventHandler((event) => {
    const leaves = event.key === "Escape" && event.shiftKey;
    if (leaves) element.closest("main")?.focus();
    return !leaves;
  });
  const resizing = new ResizeObserver(() => fit.fit());
  resizing.observe(element);

  const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}${target}`);
  const transmit = (frame: Schemas["ExecInput"]): void => {
    if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify(frame));
  };
  const transmitSize = (): void => transmit({ tty_size: { width: terminal.cols, height: terminal.rows } });
  let exit = "";
  socket.onopen = () => {
    socket.send(JSON.stringify({ version: 1, auth_token: token.value }));
    transmitSize();
    terminal.focus();
  };
  socket.onmessage = (message: MessageEvent<string>) => {
    const frame: Schemas["ExecOutput"] = JSON.parse(message.data);
    for (const data of [frame.stdout?.data, frame.stderr?.data]) {
      if (data) terminal.write(Uint8Array.from(atob(data), (character) => character.charCodeAt(0)));
    }
    if (frame.exited) exit = `The command exited with code ${frame.result?.exit_code ?? 0}.`;
  };
  socket.onclose = ({ reason }) => signal.aborted || onEnd(exit || reason || "The connection was lost.");
  terminal.onResize(transmitSize);
  terminal.onData((text) => {
    const input = new TextEncoder().encode(text);
    for (let start = 0; start < input.length; start += INPUT_CHUNK_BYTES) {
      transmit({ stdin: { data: toBase64(input.subarray(start, start + INPUT_CHUNK_BYTES)) } });
    }
  });
  signal.addEventListener("abort", () => {
    resizing.disconnect();
    socket.close();
    terminal.dispose();
  });
}
