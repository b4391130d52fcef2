// A problem's cause and next step.

import type { VNode } from "preact";
import { send, url } from "../api/client";
import type { Finding } from "../lib/diagnose";
import { stripEscapes } from "../lib/format";
import { useResource } from "../state/resource";
import { Command } from "./basics";

const TAIL_BYTES = 600;
const TAIL_LINES = 4;

async function lastOutput(alloc: string, task: string): Promise<string> {
  for (const type of ["stderr", "stdout"]) {
    const response = await send(url("/v1/client/fs/logs/{alloc}", { alloc, task, type, plain: true, origin: "end", offset: TAIL_BYTES }));
    const text = stripEscapes(await response.text()).trim();
    if (text) return text.split("\n").slice(-TAIL_LINES).join("\n");
  }
  return "";
}

/** Shows nothing if the logs cannot be read; the link to them then says why. */
function LastOutput({ alloc, task }: { alloc: string; task: string }): VNode | null {
  const { data } = useResource(`${alloc}/${task}`, () => lastOutput(alloc, task), { topics: ["Allocation"], about: alloc });
  return data ? <pre title="The task's last output">{data}</pre> : null;
}

export function FindingText({ finding }: { finding: Finding }): VNode {
  return (
    <div class="finding">
      {finding.cause.map((line) => (
        <p key={line}>{line}</p>
      ))}
      {finding.checkOutput && <pre title="The check's output">{finding.checkOutput}</pre>}
      {finding.output && <LastOutput {...finding.output} />}
      <p class="next">
        {finding.next && <b>Next:</b>} {finding.next} {finding.link && <a href={finding.link.href}>{finding.link.label} →</a>}
      </p>
      {finding.command && <Command text={finding.command} />}
    </div>
  );
}
