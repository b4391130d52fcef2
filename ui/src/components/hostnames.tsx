// Ingress host names and their certificates.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { Problem, Schemas } from "../api/types";
import { millis, toneOf } from "../lib/format";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { links } from "../state/router";
import { Ago, Badge, Card, Loaded, Notice } from "./basics";
import { Table } from "./table";

/** A certificate is stored in a variable, whose events most tokens do not receive. */
const POLL_MS = 15_000;

function Certificate({ host, problem }: { host: Schemas["Hostname"]; problem?: Problem }): VNode {
  const { Certificate: certificate, Error: error } = host;
  const hasExpired = certificate && (millis(certificate.NotAfter) ?? 0) < Date.now();
  const state = !certificate ? (error ? "unusable" : "not issued") : hasExpired ? "expired" : problem ? "expires soon" : "valid";
  const tone = problem ? toneOf(problem.Severity) : error || hasExpired ? "bad" : certificate ? "good" : "warn";
  return (
    <>
      <Badge text={state} tone={tone} />
      <div class="detail">
        {certificate && (
          <>
            {hasExpired ? "Expired" : "Expires"} <Ago time={certificate.NotAfter} />,{" "}
            {certificate.Automatic ? "renewed automatically" : "stored by an operator"}
          </>
        )}
        {error}
      </div>
    </>
  );
}

/** The host names in a namespace or `*`, or only those of one job or service. Shows nothing if there are none. */
export function Hostnames({ namespace, job, service }: { namespace: string; job?: string; service?: string }): VNode | null {
  const problems = useCluster().problems.data ?? [];
  const load = async () => (await get("/v1/ingress/hostnames", { namespace, job })).filter((host) => !service || host.Service === service);
  const hostnames = useResource(namespace, load, { topics: job ? ["Job"] : [], about: job, everyMs: POLL_MS });
  if (!hostnames.error && !hostnames.data?.length) return null;
  const outages = problems.filter((problem) => problem.Kind === "ingress-down");
  const problemOf = (name: string) => problems.find((problem) => problem.ObjectType === "hostname" && problem.ObjectID === name);
  return (
    <Card title="Host names">
      {outages.map((problem) => (
        <Notice key={problem.ID} tone={toneOf(problem.Severity)}>
          <a href={links.node(problem.ObjectID)}>{problem.Summary}</a>
        </Notice>
      ))}
      <Loaded resource={hostnames}>
        {(all) => (
          <Table
            rows={all}
            id={(host) => `${host.Hostname}/${host.JobID}/${host.Service}`}
            empty=""
            columns={[
              {
                title: "Host name",
                class: "name",
                cell: ({ Hostname: name }) =>
                  name.startsWith("*") ? (
                    name
                  ) : (
                    <a href={`https://${name}/`} target="_blank" rel="noopener noreferrer">
                      {name}
                    </a>
                  ),
              },
              { title: "Certificate", cell: (host) => <Certificate host={host} problem={problemOf(host.Hostname)} /> },
              !service && { title: "Service", class: "wide", cell: (host) => host.Service },
              !job && { title: "Job", class: "wide", cell: (host) => <a href={links.job(host.JobID, host.Namespace)}>{host.JobID}</a> },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
