// The problems that the servers report, with one card for each object.

import { Fragment, type VNode } from "preact";
import { useState } from "preact/hooks";
import type { Problem } from "../api/types";
import { byCause } from "../lib/causes";
import type { Finding } from "../lib/diagnose";
import { groupBy, plural, toneOf } from "../lib/format";
import { useCluster } from "../state/cluster";
import { offlineSince } from "../state/live";
import { links, problemLink } from "../state/router";
import { useStore } from "../state/store";
import { Ago, Badge, Card, Notice } from "./basics";
import { FindingText } from "./finding";
import { Icon } from "./icon";

/** A card may request a task's last output. */
const CARDS_PER_PAGE = 8;

/** The problems of one object often share their evidence. Each finding leaves out what the earlier ones show. */
function findings(problems: Problem[]): { problem: Problem; finding: Finding }[] {
  const shown = new Set<string>();
  const isNew = (text: string): boolean => text !== "" && !shown.has(text) && !!shown.add(text);
  return problems.map((problem) => {
    const { AllocID: alloc, Task: task } = problem;
    const hasOutput = alloc !== "" && task !== "" && isNew(`output of ${task}`);
    const finding = {
      cause: problem.Cause.filter(isNew),
      checkOutput: isNew(problem.CheckOutput) ? problem.CheckOutput : undefined,
      output: hasOutput ? { alloc, task } : undefined,
      next: isNew(problem.NextStep) ? problem.NextStep : "",
      command: isNew(problem.Command) ? problem.Command : undefined,
      link: hasOutput ? { href: links.logs(alloc, task), label: "Logs" } : undefined,
    };
    return { problem, finding };
  });
}

/** On a phone, a card that `canCollapse` starts with only its first cause, so that the next card is on the screen too. */
function ProblemCard({ problems, canCollapse }: { problems: Problem[]; canCollapse: boolean }): VNode | null {
  const [isExpanded, setExpanded] = useState(false);
  const [first] = problems;
  if (!first) return null;
  const isCollapsed = canCollapse && !isExpanded;
  const href = problemLink(first);
  return (
    <article class={`problem ${toneOf(first.Severity)}${isCollapsed ? " collapsed" : ""}`} aria-label={first.Summary}>
      <Icon name="alert" />
      <div>
        {findings(problems).map(({ problem, finding }) => (
          <div key={problem.ID} class="part">
            <h3>{href && problem === first ? <a href={href}>{problem.Summary}</a> : problem.Summary}</h3>
            <p class="row muted">
              <Badge text={problem.Severity} />
              {problem.Silenced && <Badge text="silenced" />}
              <span>
                started <Ago time={problem.StartTime} />
                {!["", "default"].includes(problem.Namespace) && ` in namespace ${problem.Namespace}`}
              </span>
            </p>
            <FindingText finding={finding} />
          </div>
        ))}
        {isCollapsed && (
          <button type="button" class="expand" onClick={() => setExpanded(true)}>
            {problems.length > 1 ? `Details and ${plural(problems.length - 1, "more problem")}` : "Details"}
          </button>
        )}
      </div>
    </article>
  );
}

/** The effects of a failed machine, as one line with the apps until it is opened. */
function Effects({ problems }: { problems: Problem[] }): VNode {
  const [isOpen, setOpen] = useState(false);
  const names = new Set(
    problems.filter((problem) => problem.JobID).map(({ Namespace, JobID }) => (Namespace === "default" ? JobID : Namespace)),
  );
  return (
    <details class="effects" onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {plural(problems.length, "effect")}
        {names.size > 0 && `, on ${[...names].sort().join(", ")}`}
      </summary>
      {isOpen && <ObjectCards problems={problems} />}
    </details>
  );
}

/** Failed machines come first. */
export function ProblemList({ problems }: { problems: Problem[] }): VNode {
  const { failures, rest } = byCause(problems);
  return (
    <>
      {failures.map(({ cause, effects }) => (
        <Fragment key={cause.ID}>
          <ProblemCard problems={[cause]} canCollapse={false} />
          {effects.length > 0 && <Effects problems={effects} />}
        </Fragment>
      ))}
      <ObjectCards problems={rest} />
    </>
  );
}

function ObjectCards({ problems }: { problems: Problem[] }): VNode {
  const [limit, setLimit] = useState(CARDS_PER_PAGE);
  const objects = [...groupBy(problems, (problem) => `${problem.ObjectType}/${problem.Namespace}/${problem.ObjectID}`)];
  return (
    <>
      {objects.slice(0, limit).map(([key, own]) => (
        <ProblemCard key={key} problems={own} canCollapse={objects.length > 1} />
      ))}
      {objects.length > limit && (
        <p class="empty">
          <button type="button" onClick={() => setLimit(limit + CARDS_PER_PAGE)}>
            Show more ({objects.length - limit} left)
          </button>
        </p>
      )}
    </>
  );
}

/** Says so if the list of problems is missing or outdated. While the agent is unreachable, the banner does. */
export function ProblemsFailure(): VNode | null {
  const { error, data } = useCluster().problems;
  const isOffline = useStore(offlineSince) !== undefined;
  if (!error || isOffline) return null;
  return (
    <Notice tone="warn">
      <strong>Problems cannot be read{data && ", so those shown may be outdated"}.</strong> {error.message}
    </Notice>
  );
}

/** The problems that concern one page. Shows nothing if there are none. */
export function Problems({ select }: { select: (problem: Problem) => boolean }): VNode {
  const problems = useCluster().problems.data?.filter(select) ?? [];
  return (
    <>
      <ProblemsFailure />
      {problems.length > 0 && (
        <Card>
          <ProblemList problems={problems} />
        </Card>
      )}
    </>
  );
}
