// The event timeline.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { Card, Choice, Empty, Filter, Notice, Page } from "../components/basics";
import { matches, moment } from "../lib/format";
import { inTimeOrder, type TimelineEntry } from "../lib/timeline";
import { stream, timeline } from "../state/live";
import { namespace, useParameter } from "../state/router";
import { useStore } from "../state/store";

const MAX_SHOWN = 300;
const TOPICS = ["Problem", "Job", "Allocation", "Deployment", "Evaluation", "Service", "Node"];

/** The entries of the selected namespace, newest first. */
export function useTimeline(): TimelineEntry[] {
  const space = useStore(namespace);
  return inTimeOrder(useStore(timeline)).filter((entry) => space === "*" || !entry.namespace || entry.namespace === space);
}

export function Timeline({ entries }: { entries: TimelineEntry[] }): VNode {
  const state = useStore(stream);
  if (state === "denied") return <Notice tone="idle">This token may not read any events.</Notice>;
  if (!entries.length) return <Empty>{state === "open" ? "No events." : "Connecting…"}</Empty>;
  const showsNamespaces = entries.some((entry) => !["", "default"].includes(entry.namespace));
  return (
    <ol class="timeline">
      {entries.map((entry) => (
        <li key={entry.serial} class={entry.tone}>
          <time title={`Raft index ${entry.index}`}>{entry.time ? moment(entry.time) : `by ${moment(entry.latest)}`}</time>
          <span class="topic wide">{entry.topic}</span>
          <span>
            {entry.href ? <a href={entry.href}>{entry.subject}</a> : entry.subject} {entry.text}
            {showsNamespaces && entry.namespace && <span class="muted"> in {entry.namespace}</span>}
          </span>
        </li>
      ))}
    </ol>
  );
}

export function EventsPage(): VNode {
  const [filter] = useParameter("q");
  const [topic] = useParameter("topic");
  const [frozen, setFrozen] = useState<TimelineEntry[]>();
  const live = useTimeline();
  // Nearly every change causes an evaluation, so the summary has only those that were blocked or failed.
  const isSelected = (entry: TimelineEntry): boolean =>
    topic ? entry.topic === topic : entry.topic !== "Evaluation" || entry.tone === "warn" || entry.tone === "bad";
  const entries = (frozen ?? live).filter((entry) => isSelected(entry) && matches(filter, entry.subject, entry.text, entry.namespace));
  const pause = (
    <button type="button" onClick={() => setFrozen(frozen ? undefined : live)}>
      {frozen ? "Resume" : "Pause"}
    </button>
  );
  return (
    <Page title="Events" command="floe events" actions={pause}>
      <div class="toolbar">
        <Filter label="Filter events" />
        <Choice parameter="topic" options={[["", "Summary"], ...TOPICS.map((name): [string, string] => [name, `${name}s`])]} />
      </div>
      {frozen && <Notice tone="warn">Paused. New events are not shown.</Notice>}
      <Card>
        <Timeline entries={entries.slice(0, MAX_SHOWN)} />
      </Card>
    </Page>
  );
}
