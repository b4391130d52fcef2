// The changes between two versions of a job.

import type { VNode } from "preact";
import type { Schemas } from "../api/types";
import { Empty } from "./basics";

interface Line {
  path: string;
  sign: "+" | "-";
  text: string;
}

type Block = Pick<Schemas["ObjectDiff"], "Fields" | "Objects">;

/** The API writes durations in nanoseconds. */
const DURATION = /(Time|Timeout|Deadline|Delay|Interval|Stagger|Splay|Grace|TTL|After)$/;

function lines(block: Block, path: string): Line[] {
  const fields = (block.Fields ?? []).flatMap(({ Type, Name, Old, New }): Line[] => {
    const text = (value: string): string =>
      `${Name}: ${DURATION.test(Name) && /^\d+000000$/.test(value) ? `${Number(value) / 1e9}s` : value}`;
    const removed: Line[] = Type === "Deleted" || Type === "Edited" ? [{ path, sign: "-", text: text(Old) }] : [];
    return Type === "Added" || Type === "Edited" ? [...removed, { path, sign: "+", text: text(New) }] : removed;
  });
  return [...fields, ...(block.Objects ?? []).flatMap((object) => lines(object, `${path} › ${object.Name}`))];
}

export function Diff({ diff }: { diff: Schemas["JobDiff"] }): VNode {
  const groups = (diff.TaskGroups ?? []).flatMap((group) => [
    ...lines(group, `group ${group.Name}`),
    ...(group.Tasks ?? []).flatMap((task) => lines(task, `group ${group.Name} › task ${task.Name}`)),
  ]);
  const all = [...lines(diff, "job"), ...groups].map((line, number) => ({ ...line, number }));
  if (!all.length) return <Empty>The job specification is unchanged.</Empty>;
  return (
    <div class="diff">
      {all.map(({ path, sign, text, number }) => (
        <div key={number}>
          {path !== all[number - 1]?.path && <div class="path">{path}</div>}
          <div class={sign === "+" ? "added" : "removed"}>
            {sign} {text}
          </div>
        </div>
      ))}
    </div>
  );
}
