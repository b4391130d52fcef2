// The region switch. It is hidden in a cluster without linked regions.

import type { VNode } from "preact";
import { get, NO_REGION, region } from "../api/client";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { selectRegion } from "../state/router";

export function RegionSwitch(): VNode | null {
  const { data = [] } = useResource("", () => get("/v1/regions", NO_REGION), { everyMs: 30_000 });
  const { agentRegion = "" } = useCluster();
  const selected = region || agentRegion;
  // A region in the URL that is not linked is listed too, so that there is a way back.
  const names = [...new Set([...data, selected])];
  if (data.length < 2 && (!region || names.length < 2)) return null;
  return (
    <select aria-label="Region" value={selected} onChange={(event) => selectRegion(event.currentTarget.value)}>
      {names.map((name) => (
        <option key={name} value={name}>
          {name || "This region"}
        </option>
      ))}
    </select>
  );
}
