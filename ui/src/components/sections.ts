// The entries of the main navigation. `key` follows `g` as a shortcut.

import type { IconName } from "./icon";

export const SECTIONS: { label: string; href: string; icon: IconName; key: string }[] = [
  { label: "Overview", href: "/ui/", icon: "overview", key: "o" },
  { label: "Apps", href: "/ui/apps", icon: "apps", key: "a" },
  { label: "Jobs", href: "/ui/jobs", icon: "jobs", key: "j" },
  { label: "Services", href: "/ui/services", icon: "services", key: "s" },
  { label: "Nodes", href: "/ui/nodes", icon: "nodes", key: "n" },
  { label: "Servers", href: "/ui/servers", icon: "servers", key: "r" },
  { label: "Volumes", href: "/ui/volumes", icon: "volumes", key: "d" },
  { label: "Variables", href: "/ui/variables", icon: "variables", key: "v" },
  { label: "Events", href: "/ui/events", icon: "events", key: "e" },
];
