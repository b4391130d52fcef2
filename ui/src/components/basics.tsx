// Small pieces that most pages use.

import type { ComponentChildren, VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type ApiError, region } from "../api/client";
import { millis, quote, relative, type Tone, timeOfDay, toneOf } from "../lib/format";
import { offlineSince } from "../state/live";
import type { Resource } from "../state/resource";
import { useParameter } from "../state/router";
import { clock, Store, useStore } from "../state/store";
import { Icon } from "./icon";

export interface Children {
  children?: ComponentChildren;
}

export const pageTitle = new Store("");

interface PageProps extends Children {
  title: string;
  parents?: [label: string, href: string][];
  status?: ComponentChildren;
  actions?: ComponentChildren;
  /** The command that shows the same. */
  command?: string;
}

export function Page({ title, parents = [], status, actions, command, children }: PageProps): VNode {
  useEffect(() => pageTitle.set(title), [title]);
  return (
    <>
      <header class="page-header">
        <div class="page-title">
          {parents.map(([label, href]) => (
            <a class="parent" key={href} href={href}>
              {label}
            </a>
          ))}
          <h1>{title}</h1>
          {status}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
      {command && (
        <footer class="page-footer">
          <Command text={command} />
        </footer>
      )}
    </>
  );
}

export function Card({ title, aside, children }: Children & { title?: string; aside?: ComponentChildren }): VNode {
  return (
    <section class="card" aria-label={title}>
      {title && (
        <header>
          <h2>{title}</h2>
          {aside && <div class="row">{aside}</div>}
        </header>
      )}
      {children}
    </section>
  );
}

export function Badge({ text, tone = toneOf(text) }: { text: string; tone?: Tone }): VNode {
  return <span class={`badge ${tone}`}>{text}</span>;
}

export function Tags({ tags }: { tags: string[] | null | undefined }): VNode {
  return (
    <span class="tags">
      {tags?.map((tag) => (
        <span key={tag}>{tag}</span>
      ))}
    </span>
  );
}

export function Notice({ tone, children }: Children & { tone: Tone }): VNode {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {children}
    </div>
  );
}

export function Empty({ children }: Children): VNode {
  return <p class="empty">{children}</p>;
}

/** `time` is in nanoseconds or RFC 3339. */
export function Ago({ time }: { time: number | string | null | undefined }): VNode {
  useStore(clock);
  const ms = millis(time);
  return ms ? <time title={new Date(ms).toLocaleString()}>{relative(ms, Date.now())}</time> : <span class="muted">–</span>;
}

export function Copy({ text, label }: { text: string; label: string }): VNode | null {
  const [isCopied, setCopied] = useState(false);
  // Browsers offer the clipboard only over HTTPS and on loopback.
  if (!navigator.clipboard) return null;
  const copy = async (): Promise<void> => {
    await navigator.clipboard.writeText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 1500);
  };
  return (
    <button type="button" class="quiet" aria-label={label} title={label} onClick={copy}>
      <Icon name={isCopied ? "check" : "copy"} />
    </button>
  );
}

export function Command({ text: command }: { text: string }): VNode {
  const text = region && command.startsWith("floe ") ? `floe -region=${quote(region)}${command.slice("floe".length)}` : command;
  return (
    <span class="command">
      <code>{text}</code>
      <Copy text={text} label="Copy the command" />
    </span>
  );
}

/** Rows with an empty value are left out. */
export function Facts({ rows }: { rows: [name: string, value: ComponentChildren][] }): VNode {
  return (
    <dl class="facts">
      {rows
        .filter(([, value]) => value || value === 0)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** The first tab is the page itself. */
export function Tabs({ base, tabs, current }: { base: string; tabs: string[]; current: string }): VNode {
  return (
    <nav class="tabs" aria-label="Sections">
      {tabs.map((tab, index) => (
        <a key={tab} href={index ? `${base}/${tab}` : base} aria-current={tab === current ? "page" : undefined}>
          {tab.charAt(0).toUpperCase() + tab.slice(1)}
        </a>
      ))}
    </nav>
  );
}

/** Edits the query parameter `q`. */
export function Filter({ label }: { label: string }): VNode {
  const [value, setValue] = useParameter("q");
  return (
    <input
      type="search"
      class="filter"
      aria-label={label}
      placeholder={label}
      value={value}
      onInput={(e) => setValue(e.currentTarget.value)}
    />
  );
}

/** Buttons that set a query parameter. The first option is the default. */
export function Choice({ parameter, options }: { parameter: string; options: [value: string, label: string][] }): VNode {
  const [selected, select] = useParameter(parameter);
  return (
    <div class="choice">
      {options.map(([value, label]) => (
        <button type="button" key={value} aria-pressed={value === selected} onClick={() => select(value)}>
          {label}
        </button>
      ))}
    </div>
  );
}

export function Failure({ error }: { error: ApiError }): VNode {
  const title = error.status === 403 ? "Permission denied" : error.status === 404 ? "Not found" : "The request failed";
  // The API's advice about flags does not apply here.
  const message = error.message.replace(/^Permission denied: this/, "This").replace(/; no token was given.*| \(-token, FLOE_TOKEN\)/, "");
  return (
    <Notice tone={error.status === 403 || error.status === 404 ? "idle" : "bad"}>
      <strong>{title}.</strong> {message} {error.status === 403 && <a href="/ui/sign-in">Sign in with another token</a>}
    </Notice>
  );
}

/** Shows a resource, or why it is missing or outdated. */
export function Loaded<T>({ resource, children }: { resource: Resource<T>; children: (data: T) => ComponentChildren }): VNode {
  const { data, error, loadedAt } = resource;
  const isOffline = useStore(offlineSince) !== undefined;
  if (loadedAt === undefined) return error ? <Failure error={error} /> : <p class="empty loading">Loading…</p>;
  return (
    <>
      {error && !isOffline && (
        <Notice tone="warn">
          <strong>Not live: this is from {timeOfDay(loadedAt)}.</strong> {error.message}
        </Notice>
      )}
      {children(data as T)}
    </>
  );
}
