// The frame around every page: navigation, connection state and keyboard shortcuts.

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { get, hasLeader } from "../api/client";
import { plural, type Tone, timeOfDay } from "../lib/format";
import { ClusterContext, isSettled, useClusterSource } from "../state/cluster";
import { connect, offlineSince, regionFailure, stream } from "../state/live";
import { useResource } from "../state/resource";
import { namespace, navigate, route, segments, selectNamespace } from "../state/router";
import { session, signOut } from "../state/session";
import { useStore } from "../state/store";
import { toast } from "./action";
import { Ago, Badge, type Children, pageTitle } from "./basics";
import { Icon, Logo } from "./icon";
import { Palette } from "./palette";
import { RegionSwitch } from "./region";
import { SECTIONS } from "./sections";

const STREAM_STATES: Record<typeof stream.value, [string, Tone]> = {
  open: ["Live", "good"],
  connecting: ["Connecting", "idle"],
  denied: ["Polling", "idle"],
};
const THEME_KEY = "floe.theme";

export function applyTheme(theme: string = localStorage.getItem(THEME_KEY) ?? "system"): void {
  localStorage.setItem(THEME_KEY, theme);
  document.documentElement.dataset.theme = theme;
}

function useShortcuts(openSearch: (open: boolean) => void): void {
  useLayoutEffect(() => {
    let previous = "";
    const onKeyDown = (event: KeyboardEvent): void => {
      const target = event.target instanceof Element ? event.target : document.body;
      const section = previous === "g" && SECTIONS.find(({ key }) => key === event.key);
      previous = "";
      if (target.closest(".terminal")) return;
      if (event.key === "k" && (event.ctrlKey || event.metaKey)) openSearch(true);
      else if (target.closest("input, textarea, select, dialog") || event.ctrlKey || event.metaKey || event.altKey) return;
      else if (section) navigate(section.href);
      else if (event.key === "/") document.querySelector<HTMLElement>(".filter")?.focus();
      else {
        previous = event.key;
        return;
      }
      event.preventDefault();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, [openSearch]);
}

function useConnection(isLoaded: boolean): void {
  const onLoaded = useRef<(value: unknown) => void>(undefined);
  useLayoutEffect(() => {
    const loaded = new Promise((resolve) => {
      onLoaded.current = resolve;
    });
    return connect(loaded);
  }, []);
  useEffect(() => {
    if (isLoaded) onLoaded.current?.(undefined);
  }, [isLoaded]);
}

function NamespaceSwitch(): VNode {
  const selected = useStore(namespace);
  const { data = [] } = useResource("", () => get("/v1/namespaces", {}), { everyMs: 30_000 });
  const names = new Set(["*", ...data.map((space) => space.Name), selected]);
  return (
    <select aria-label="Namespace" value={selected} onChange={(event) => selectNamespace(event.currentTarget.value)}>
      {[...names].map((name) => (
        <option key={name} value={name}>
          {name === "*" ? "All namespaces" : name}
        </option>
      ))}
    </select>
  );
}

function Account(): VNode {
  const current = useStore(session);
  if (current.kind === "open") return <p class="muted">ACLs are off</p>;
  if (current.kind !== "token") return <a href="/ui/sign-in">Sign in</a>;
  const { Name, Type, Policies, ExpirationTime } = current.token;
  return (
    <div>
      <b>{Name || "Unnamed token"}</b>
      <p class="muted">{Type === "management" ? "Management token" : `Policies: ${Policies.join(", ")}`}</p>
      {ExpirationTime && (
        <p class="muted">
          Expires <Ago time={ExpirationTime} />
        </p>
      )}
      <button type="button" onClick={() => signOut()}>
        Sign out
      </button>
    </div>
  );
}

export function Shell({ children }: Children): VNode {
  const [isSearching, setSearching] = useState(false);
  const [isMenuOpen, setMenuOpen] = useState(false);
  useShortcuts(setSearching);
  const url = useStore(route);
  const title = useStore(pageTitle);
  const message = useStore(toast);
  const lostAt = useStore(offlineSince);
  const failure = useStore(regionFailure);
  const isLed = useStore(hasLeader);
  const streamState = useStore(stream);
  const cluster = useClusterSource(useStore(namespace));
  useConnection(isSettled(cluster.jobs));
  const { selectedProblems: problems, name } = cluster;
  const count = problems.length;

  useEffect(() => {
    document.title = `${lostAt ? "(offline) " : count ? `(${count}) ` : ""}${title} · ${name ? `${name} · ` : ""}floe`;
  }, [count, lostAt, title, name]);
  const main = useRef<HTMLElement>(null);
  const shownPath = useRef(url.pathname);
  useLayoutEffect(() => {
    if (shownPath.current === url.pathname) return;
    shownPath.current = url.pathname;
    setMenuOpen(false);
    scrollTo(0, 0);
    if (!main.current?.contains(document.activeElement)) main.current?.focus({ preventScroll: true });
  }, [url.pathname]);

  const [first = ""] = segments(url);
  const section = `/ui/${{ allocations: "jobs", run: "jobs", clients: "nodes" }[first] ?? first}`;
  const [status, tone]: [string, Tone] = lostAt ? ["Offline", "bad"] : isLed ? STREAM_STATES[streamState] : ["No leader", "bad"];
  return (
    <ClusterContext.Provider value={cluster}>
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <aside class={isMenuOpen ? "sidebar open" : "sidebar"}>
        <a class="brand" href="/ui/">
          <Logo /> floe
        </a>
        {name && (
          <p class="cluster-name" title="The cluster's name">
            {name}
          </p>
        )}
        <nav aria-label="Main">
          {SECTIONS.map(({ label, href, icon, key }) => (
            <a key={href} href={href} aria-current={href === section ? "page" : undefined} title={`Shortcut: g ${key}`}>
              <Icon name={icon} /> {label}
              {icon === "overview" && count > 0 && (
                <span
                  class={`count ${problems.some((problem) => problem.Severity === "critical") ? "bad" : "warn"}`}
                  title={plural(count, "problem")}
                >
                  {count}
                </span>
              )}
            </a>
          ))}
        </nav>
        <div class="account">
          <Account />
          <select aria-label="Theme" onChange={(event) => applyTheme(event.currentTarget.value)}>
            {["system", "light", "dark"].map((theme) => (
              <option key={theme} value={theme} selected={theme === document.documentElement.dataset.theme}>
                Theme: {theme}
              </option>
            ))}
          </select>
        </div>
      </aside>
      <div class="top">
        <header class="topbar">
          <button type="button" class="menu" aria-label="Menu" aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
            <Icon name="menu" />
          </button>
          <button type="button" class="search" aria-label="Search" onClick={() => setSearching(true)}>
            <Icon name="search" /> <span class="wide">Search</span> <kbd class="wide">Ctrl K</kbd>
          </button>
          <RegionSwitch />
          <NamespaceSwitch />
          <Badge text={status} tone={tone} />
        </header>
        {failure && (
          <p class="banner" role="alert">
            {failure}
          </p>
        )}
        {!failure && (lostAt || !isLed) && (
          <p class="banner" role="alert">
            {lostAt
              ? `Connection lost. This page shows the state at ${timeOfDay(lostAt)}. Reconnecting…`
              : "The cluster has no leader. This page shows one server's last known state."}
          </p>
        )}
      </div>
      <main ref={main} tabIndex={-1} class={lostAt ? "stale" : undefined}>
        {children}
      </main>
      <div class="toast" role="status">
        {message}
      </div>
      {isSearching && <Palette onClose={() => setSearching(false)} />}
    </ClusterContext.Provider>
  );
}
