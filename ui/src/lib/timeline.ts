// Turns stream events into timeline entries, which keep no payload.

import type { Allocation, Deployment, Evaluation, Job, Node, Problem, Schemas, StreamEvent } from "../api/types";
import { links, problemLink } from "../state/router";
import { groupBy, millis, shortId, type Tone, toneOf } from "./format";

export interface TimelineEntry {
  serial: number;
  index: number;
  topic: string;
  /** Identifies the object within its topic and namespace. */
  key: string;
  namespace: string;
  /** Unknown for some events that happened before the page was opened. */
  time?: number;
  /** The latest time at which it can have happened. */
  latest: number;
  tone: Tone;
  subject: string;
  href?: string;
  text: string;
}

interface Payload {
  Job?: Job;
  Allocation?: Allocation;
  Deployment?: Deployment;
  Evaluation?: Evaluation;
  Node?: Node;
  Problem?: Problem;
  Service?: Schemas["ServiceRegistration"];
  Volume?: Schemas["HostVolume"];
  Metadata?: Schemas["VariableMetadata"];
  ACLToken?: { Name: string };
  ACLRole?: { Name: string };
  Deleted?: boolean;
}

const NOUNS: Record<string, string> = {
  ACLToken: "ACL token",
  ACLPolicy: "ACL policy",
  ACLRole: "ACL role",
  ACLAuthMethod: "Auth method",
  ACLBindingRule: "Binding rule",
  NodePool: "Node pool",
};

function details(event: StreamEvent): Partial<TimelineEntry> {
  const { Job: job, Allocation: alloc, Deployment: deployment, Evaluation: evaluation, Node: node, ...other } = event.Payload as Payload;
  if (job) {
    const subject = { subject: job.ID, href: links.job(job.ID, job.Namespace) };
    if (event.Type === "JobRegistered")
      return { ...subject, text: `version ${job.Version} submitted`, tone: "info", time: millis(job.SubmitTime) };
    return { ...subject, text: other.Deleted ? "purged" : job.Stop ? "stopped" : `is ${job.Status}` };
  }
  if (alloc) {
    const isStopping = alloc.DesiredStatus !== "run" && ["pending", "running"].includes(alloc.ClientStatus);
    const status = isStopping ? "stopping" : alloc.ClientStatus;
    const text = `${status === "pending" && !Object.values(alloc.TaskStates ?? {}).some((task) => task.Restarts) ? "placed" : status} on ${alloc.NodeName}`;
    return { subject: alloc.Name, href: links.alloc(alloc.ID), text, tone: toneOf(status), time: millis(alloc.ModifyTime) };
  }
  if (deployment) {
    const { JobID, Namespace, JobVersion, Status, ModifyTime } = deployment;
    const tone = Status === "running" ? "info" : toneOf(Status);
    return {
      subject: JobID,
      href: links.job(JobID, Namespace),
      text: `deployment of version ${JobVersion} ${Status}`,
      tone,
      time: millis(ModifyTime),
    };
  }
  if (evaluation) {
    const { JobID, Namespace, Status, TriggeredBy, ModifyTime } = evaluation;
    const href = `${links.job(JobID, Namespace)}/evaluations`;
    return { subject: JobID, href, text: `evaluation ${Status} (${TriggeredBy})`, tone: toneOf(Status), time: millis(ModifyTime) };
  }
  if (node) {
    const status = event.Type === "NodeDeregistration" ? "removed" : nodeState(node);
    const time = millis(node.Events?.find((own) => own.CreateIndex === event.Index)?.Timestamp);
    return { subject: node.Name, href: links.node(node.ID), text: `is ${status}`, tone: toneOf(status), time };
  }
  if (other.Problem) {
    const { Summary, Severity, StartTime, EndTime } = other.Problem;
    const subject = { subject: Summary, href: problemLink(other.Problem) };
    if (event.Type === "ProblemEnded") return { ...subject, text: "(ended)", tone: "good", time: millis(EndTime) };
    return {
      ...subject,
      text: `(${Severity})`,
      tone: toneOf(Severity),
      time: event.Type === "ProblemOpened" ? millis(StartTime) : undefined,
    };
  }
  if (other.Service) {
    const { ServiceName, Namespace, Address, Port, Status } = other.Service;
    const status = event.Type === "ServiceDeregistration" ? "deregistered" : (Status ?? "registered");
    return {
      subject: ServiceName,
      href: links.service(ServiceName, Namespace),
      text: `${Address}:${Port} ${status}`,
      tone: toneOf(status),
    };
  }
  if (other.Volume) return { subject: other.Volume.Name, href: "/ui/volumes" };
  if (other.Metadata && !other.Deleted) {
    return { href: links.variable(event.Key, event.Namespace), text: "written", time: millis(other.Metadata.ModifyTime) };
  }
  if (event.Topic in NOUNS) {
    const name = (other.ACLToken ?? other.ACLRole)?.Name || event.Key.replace(/^[0-9a-f-]{36}$/, shortId);
    return { subject: `${NOUNS[event.Topic]} "${name}"`, text: event.Type.endsWith("Deleted") ? "deleted" : "saved" };
  }
  return other.Deleted ? { text: "deleted" } : {};
}

export function nodeState(node: Pick<Node, "Status" | "StatusDescription" | "Drain" | "SchedulingEligibility">): string {
  if (node.Status !== "ready") return node.Status;
  if (node.StatusDescription) return "unhealthy";
  return node.Drain ? "draining" : node.SchedulingEligibility === "ineligible" ? "ineligible" : "ready";
}

/** Sorts the stream's entries by the time that they show, newest first, and drops those that report no change. */
export function inTimeOrder(newestFirst: TimelineEntry[]): TimelineEntry[] {
  const last = new Map<string, TimelineEntry>();
  const dated = [...newestFirst].reverse().map((entry) => {
    const object = `${entry.topic} ${entry.namespace} ${entry.key}`;
    const before = last.get(object);
    last.set(object, entry);
    const isRepeated = !["", "Variable"].includes(entry.topic) && before?.subject === entry.subject && before.text === entry.text;
    // A problem that returns keeps its first start time.
    const hasReturned = entry.topic === "Problem" && (entry.time ?? 0) < (before?.time ?? 0);
    return { ...entry, isRepeated, time: hasReturned ? undefined : entry.time };
  });
  // An event without a time happened no later than those that follow it. A problem is reported some time after its start.
  let latest = Number.POSITIVE_INFINITY;
  const bounded = dated.reverse().map((entry) => {
    const isStart = entry.topic === "Problem" && entry.tone !== "good";
    latest = Math.min(latest, isStart ? entry.latest : (entry.time ?? entry.latest));
    return { ...entry, latest };
  });
  return bounded.filter((entry) => !entry.isRepeated).sort((a, b) => (b.time ?? b.latest) - (a.time ?? a.latest));
}

/** Keeps the first of the entries that read the same. */
export function withoutRepeats(entries: TimelineEntry[]): TimelineEntry[] {
  return [...groupBy(entries, ({ namespace, subject, text }) => `${namespace} ${subject} ${text}`).values()].flatMap(
    (same) => same[0] ?? [],
  );
}

let serial = 0;

/** Without an event, describes a gap in the stream. */
export function describe(event: StreamEvent | undefined, receivedAt: number | undefined): TimelineEntry {
  const gap = { index: 0, topic: "", key: "", namespace: "", subject: "", text: "Some events were missed here." };
  if (!event) return { ...gap, serial: serial++, tone: "warn", time: receivedAt, latest: Date.now() };
  const { Index: index, Topic: topic, Namespace: namespace, Key: subject } = event;
  const text = event.Type.replace(topic, "").toLowerCase();
  const entry: TimelineEntry = {
    serial: serial++,
    index,
    topic,
    key: event.Key,
    namespace,
    subject,
    text,
    tone: "idle",
    latest: Date.now(),
    ...details(event),
  };
  return { ...entry, time: entry.time ?? receivedAt };
}
