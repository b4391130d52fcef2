// Numbers, times and commands as text.

export type Tone = "good" | "bad" | "warn" | "info" | "idle";

const TONES: Record<Exclude<Tone, "idle">, string[]> = {
  good: ["running", "ready", "healthy", "passing", "success", "successful", "succeeded", "alive"],
  bad: ["failed", "failure", "lost", "down", "critical", "unhealthy", "unavailable"],
  warn: ["blocked", "unknown", "disconnected", "warning", "paused", "draining", "ineligible", "interrupted", "timed out"],
  info: ["pending", "initializing", "canary"],
};

/** The color of a status word of the API. */
export function toneOf(status: string): Tone {
  return (Object.entries(TONES).find(([, words]) => words.includes(status))?.[0] as Tone | undefined) ?? "idle";
}

export function plural(count: number, noun: string): string {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

export function shortId(id: string): string {
  return id.slice(0, 8);
}

function scaled(value: number, step: number, units: string[]): string {
  const power = Math.min(units.length - 1, value < step ? 0 : Math.floor(Math.log(value) / Math.log(step)));
  const amount = value / step ** power;
  return `${Number(amount.toFixed(power && amount < 100 ? 1 : 0))} ${units[power]}`;
}

export const MIB = 1024 * 1024;
export const bytes = (value: number): string => scaled(value, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
export const mebibytes = (value: number): string => bytes(value * MIB);
export const megahertz = (value: number): string => scaled(value, 1000, ["MHz", "GHz", "THz"]);

/** Never rounds a small amount to zero. */
const rounded = (value: number): number => Number(value.toPrecision(value < 1 ? 2 : 3));
export const percent = (share: number): string => `${rounded(100 * share)}%`;
export const perSecond = (rate: number): string => `${rounded(rate)}/s`;
export const latency = (ms: number): string => (ms < 1000 ? `${rounded(ms)} ms` : `${rounded(ms / 1000)} s`);

/** Milliseconds since 1970, from nanoseconds or RFC 3339. The API's zero times give `undefined`. */
export function millis(time: number | string | null | undefined): number | undefined {
  const ms = typeof time === "string" ? Date.parse(time) : (time ?? 0) / 1e6;
  return ms > 0 ? ms : undefined;
}

export function duration(ms: number): string {
  const seconds = Math.round(Math.abs(ms) / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 2 * 86_400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** A measured time, with two units. */
export function elapsed(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 60) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  return minutes < 60 ? `${minutes} min ${seconds % 60} s` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

export function relative(ms: number, now: number): string {
  if (Math.abs(now - ms) < 5000) return "just now";
  return ms < now ? `${duration(now - ms)} ago` : `in ${duration(ms - now)}`;
}

export function timeOfDay(ms: number): string {
  return new Date(ms).toLocaleTimeString("en-GB");
}

const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
export const dayOf = (ms: number): string => DAY.format(ms);

/** The time of day, with the date unless it is today's. */
export function moment(ms: number): string {
  return new Date(ms).toDateString() === new Date().toDateString() ? timeOfDay(ms) : `${dayOf(ms)} ${timeOfDay(ms)}`;
}

/** A command line that is safe to paste into a shell, whatever the names in it contain. */
export function command(words: string, namespace: string, ...names: string[]): string {
  const scope = namespace && namespace !== "default" ? [`-namespace=${quote(namespace)}`] : [];
  const end = names.some((name) => name.startsWith("-")) ? ["--"] : [];
  return ["floe", words, ...scope, ...end, ...names.map(quote)].join(" ");
}

/** Quotes a word for a POSIX shell, if it needs that. */
export function quote(word: string): string {
  return /^[\w./:@=-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

/** Removes terminal escape sequences and carriage returns. */
export function stripEscapes(text: string): string {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: escape sequences start with one
  return text.replace(/\x1b\[[0-9;?]*[A-Za-z]|\r/g, "");
}

/** A check's output, with an HTML error page reduced to its text. The node may have cut the page off. */
export function checkText(output: string): string {
  if (!/<(!doctype|html|body)/i.test(output)) return output;
  return output
    .replace(/<(style|script)[^<]*|<[^>]*>?/gi, " ")
    .replace(/\s+/g, " ")
    .trim();
}

/** Whether each word of the filter occurs in one of the fields. */
export function matches(filter: string, ...fields: string[]): boolean {
  const text = fields.join("\n").toLowerCase();
  return filter
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word));
}

export function sum<T>(items: T[], value: (item: T) => number): number {
  return items.reduce((total, item) => total + value(item), 0);
}

export function groupBy<T>(items: T[], key: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const name = key(item);
    const group = groups.get(name);
    if (group) group.push(item);
    else groups.set(name, [item]);
  }
  return groups;
}

export function toBase64(data: Uint8Array): string {
  return btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));
}

export function download(name: string, content: BlobPart): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}
