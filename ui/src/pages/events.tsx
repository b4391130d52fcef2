// The event timeline.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { Card, Choice, Empty, Filter, Notice, Page } from "../components/basics";
import { matches, timeOfDay } from "../lib/format";
import type { TimelineEntry } from "../lib/timeline";
import { stream, timeline } from "../state/live";
import { namespace, useParameter } from "../state/router";
import { useStore } from "../state/store";

const MAX_SHOWN = 300;
const TOPICS = ["Problem", "Job", "Allocation", "Deployment", "Evaluation", "Service", "Node"];

/** The entries of the selected namespace, without repetitions. */
export function useTimeline(): TimelineEntry[] {
  const space = useStore(namespace);
  const last = new Map<string, string>();
  const isNews = (entry: TimelineEntry): boolean => {
    const key = `${entry.topic} ${entry.subject} ${entry.href}`;
    const isRepeated = entry.topic !== "" && entry.topic !== "Variable" && last.get(key) === entry.text;
    last.set(key, entry.text);
    return !isRepeated;
  };
  // An event without a time happened no later than those that follow it. A problem is reported some time after its start.
  let latest = Number.POSITIVE_INFINITY;
  const bounded = useStore(timeline).map((entry) => {
    latest = Math.min(latest, entry.topic === "Problem" ? entry.latest : (entry.time ?? entry.latest));
    return { ...entry, latest };
  });
  const entries = bounded.filter((entry) => space === "*" || !entry.namespace || entry.namespace === space);
  return entries.reverse().filter(isNews).reverse();
}

export function Timeline({ entries }: { entries: TimelineEntry[] }): VNode {
  const state = useStore(stream);
  if (state === "denied") return <Notice tone="idle">This token may not read any events.</Notice>;
  if (!entries.length) return <Empty>{state === "open" ? "No events." : "Connecting…"}</Empty>;
  return (
    <ol class="timeline">
      {entries.map((entry) => (
        <li key={entry.serial} class={entry.tone}>
          <time title={`Raft index ${entry.index}`}>{entry.time ? timeOfDay(entry.time) : `by ${timeOfDay(entry.latest)}`}</time>
          <span class="topic wide">{entry.topic}</span>
          <span>
            {entry.href ? <a href={entry.href}>{entry.subject}</a> : entry.subject} {entry.text}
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
  const entries = (frozen ?? live).filter((entry) => isSelected(entry) && matches(filter, entry.subject, entry.text));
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
