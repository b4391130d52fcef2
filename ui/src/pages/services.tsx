// The service catalog, with the health of each instance.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { JobKey } from "../api/types";
import { Badge, Card, Filter, Loaded, Page, Tags } from "../components/basics";
import { Hostnames } from "../components/hostnames";
import { Table } from "../components/table";
import { command, groupBy, matches, shortId } from "../lib/format";
import { useResource } from "../state/resource";
import { links, namespace, useParameter } from "../state/router";
import { useStore } from "../state/store";

interface Summary {
  name: string;
  namespace: string;
  tags: string[];
  passing: number;
  total: number;
}

async function summarize(selected: string): Promise<Summary[]> {
  const spaces = (await get("/v1/services", { namespace: selected })).map(async ({ Namespace, Services }) => {
    const checks = groupBy(await get("/v1/health/state/any", { namespace: Namespace }), (check) => check.ServiceName);
    return Services.map(({ ServiceName, Tags: tags }) => {
      const own = checks.get(ServiceName) ?? [];
      const passing = own.filter((check) => check.Status === "passing").length;
      return { name: ServiceName, namespace: Namespace, tags: tags ?? [], passing, total: own.length };
    });
  });
  return (await Promise.all(spaces)).flat().sort((a, b) => a.passing / a.total - b.passing / b.total || a.name.localeCompare(b.name));
}

export function ServicesPage(): VNode {
  const selected = useStore(namespace);
  const [filter] = useParameter("q");
  const services = useResource(selected, () => summarize(selected), { topics: ["Service"] });
  return (
    <Page title="Services" command={command("service list", selected)}>
      <div class="toolbar">
        <Filter label="Filter services" />
      </div>
      <Card>
        <Loaded resource={services}>
          {(all) => (
            <Table
              rows={all.filter((service) => matches(filter, service.name, service.namespace, ...service.tags))}
              id={(service) => `${service.namespace}/${service.name}`}
              empty={all.length ? "No service matches." : "No services are registered. A service block in a job registers one."}
              columns={[
                {
                  title: "Service",
                  class: "name",
                  cell: (service) => <a href={links.service(service.name, service.namespace)}>{service.name}</a>,
                },
                {
                  title: "Health",
                  cell: ({ passing, total }) => (
                    <Badge text={`${passing} of ${total} passing`} tone={passing === total ? "good" : passing ? "warn" : "bad"} />
                  ),
                },
                { title: "Namespace", class: "wide", cell: (service) => service.namespace },
                { title: "Tags", class: "wide", cell: (service) => <Tags tags={service.tags} /> },
              ]}
            />
          )}
        </Loaded>
      </Card>
      <Hostnames namespace={selected} />
    </Page>
  );
}

export function ServicePage({ service: { ID: name, Namespace: space } }: { service: JobKey }): VNode {
  const instances = useResource("", () => get("/v1/service/{name}", { name, namespace: space }), { topics: ["Service"], about: name });
  return (
    <Page title={name} parents={[["Services", "/ui/services"]]} command={command("service info", space, name)}>
      <Hostnames namespace={space} service={name} />
      <Card title="Instances" aside={<code class="muted">{`${name}.${space}.service.floe`}</code>}>
        <Loaded resource={instances}>
          {(all) => (
            <Table
              rows={all}
              id={(instance) => instance.ID}
              empty="The service has no instances."
              columns={[
                {
                  title: "Address",
                  cell: ({ Address, Port }) => <code>{`${Address.includes(":") ? `[${Address}]` : Address}:${Port}`}</code>,
                },
                { title: "Health", cell: (instance) => <Badge text={instance.Status ?? "passing"} /> },
                { title: "Allocation", cell: (instance) => <a href={links.alloc(instance.AllocID)}>{shortId(instance.AllocID)}</a> },
                { title: "Job", class: "wide", cell: (instance) => <a href={links.job(instance.JobID, space)}>{instance.JobID}</a> },
                {
                  title: "Node",
                  class: "wide",
                  cell: ({ NodeID, NodeName }) => <a href={links.node(NodeID)}>{NodeName || shortId(NodeID)}</a>,
                },
                { title: "Tags", class: "wide", cell: (instance) => <Tags tags={instance.Tags} /> },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
