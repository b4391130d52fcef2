// The URL as state: pages, filters and the namespace.

import { options } from "preact";
import { region } from "../api/client";
import type { JobKey, Problem } from "../api/types";
import { Store, useStore } from "./store";

export const route = new Store(new URL(location.href));
/** The namespace that lists show, or `*`. */
export const namespace = new Store(route.value.searchParams.get("namespace") ?? sessionStorage.getItem("floe.namespace") ?? "*");

export function selectNamespace(name: string): void {
  sessionStorage.setItem("floe.namespace", name);
  namespace.set(name);
  setParameter("namespace", name === "*" ? "" : name);
}

/** The address of a page in the named region. */
export function inRegion(href: string, name: string = region): string {
  if (!name) return href;
  const target = new URL(href, location.href);
  target.searchParams.set("region", name);
  return target.pathname + target.search + target.hash;
}

/** Opens the current section in another region, which does not have the object that this page shows. */
export function selectRegion(name: string): void {
  const [section = ""] = segments(route.value);
  location.assign(inRegion(`/ui/${encodeURIComponent(section === "allocations" ? "jobs" : section)}`, name));
}

export function navigate(href: string): void {
  history.pushState(null, "", inRegion(href));
  route.set(new URL(location.href));
}

function setParameter(name: string, value: string): void {
  const next = new URL(location.href);
  if (value) next.searchParams.set(name, value);
  else next.searchParams.delete(name);
  history.replaceState(null, "", next);
  route.set(next);
}

/** A query parameter, so that a filter survives a reload and can be shared. */
export function useParameter(name: string): [string, (value: string) => void] {
  return [useStore(route).searchParams.get(name) ?? "", (value) => setParameter(name, value)];
}

/** The decoded parts of the path below /ui/. */
export function segments(url: URL): string[] {
  try {
    return url.pathname.split("/").slice(2).filter(Boolean).map(decodeURIComponent);
  } catch {
    return [url.pathname];
  }
}

/** Splits `NAME@NAMESPACE`. */
export function parseKey(text: string): JobKey {
  const at = text.lastIndexOf("@");
  return at < 0 ? { ID: text, Namespace: "default" } : { ID: text.slice(0, at), Namespace: text.slice(at + 1) };
}

const escaped = encodeURIComponent;
export const links = {
  app: (name: string, space: string): string => `/ui/apps/${escaped(name)}@${escaped(space)}`,
  job: (id: string, space: string): string => `/ui/jobs/${escaped(id)}@${escaped(space)}`,
  alloc: (id: string): string => `/ui/allocations/${escaped(id)}`,
  logs: (alloc: string, task: string): string => `/ui/allocations/${escaped(alloc)}/logs?task=${escaped(task)}`,
  node: (id: string): string => `/ui/nodes/${escaped(id)}`,
  service: (name: string, space: string): string => `/ui/services/${escaped(name)}@${escaped(space)}`,
  variable: (path: string, space: string): string => `/ui/variables/${escaped(path)}@${escaped(space)}`,
};

/** The page of a problem's object, if it has one. */
export function problemLink({ ObjectType, ObjectID, JobID, Namespace }: Problem): string | undefined {
  if (JobID) return links.job(JobID, Namespace);
  if (ObjectType === "node") return links.node(ObjectID);
  if (ObjectType === "volume") return "/ui/volumes";
  return ObjectType === "server" || ObjectType === "cluster" ? "/ui/servers" : undefined;
}

// Every link has the region, also when it is copied or opened in another tab.
const nextHook = options.vnode;
options.vnode = (vnode): void => {
  const props = vnode.props as { href?: unknown };
  if (vnode.type === "a" && typeof props.href === "string" && props.href.startsWith("/ui/")) props.href = inRegion(props.href);
  nextHook?.(vnode);
};
addEventListener("popstate", () => route.set(new URL(location.href)));
document.addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a") : null;
  const href = link?.getAttribute("href");
  if (!href?.startsWith("/ui/") || link?.target || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(href);
});
