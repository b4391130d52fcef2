// The entry point: picks the page for the URL.

import { render, type VNode } from "preact";
import { useErrorBoundary } from "preact/hooks";
import { token } from "./api/client";
import { Empty, Notice, Page } from "./components/basics";
import { applyTheme, Shell } from "./components/shell";
import { AllocPage } from "./pages/alloc/page";
import { AppPage } from "./pages/app";
import { AppsPage } from "./pages/apps";
import { EventsPage } from "./pages/events";
import { RunPage } from "./pages/job/editor";
import { JobPage } from "./pages/job/page";
import { JobsPage } from "./pages/jobs";
import { NodePage } from "./pages/node";
import { NodesPage } from "./pages/nodes";
import { OverviewPage } from "./pages/overview";
import { ServersPage } from "./pages/servers";
import { ServicePage, ServicesPage } from "./pages/services";
import { Gate, SignIn } from "./pages/sign-in";
import { VariablePage, VariablesPage } from "./pages/variables";
import { VolumesPage } from "./pages/volumes";
import { parseKey, route, segments } from "./state/router";
import { session, startSession } from "./state/session";
import { useStore } from "./state/store";

function CurrentPage({ path: [section = "", id, tab] }: { path: string[] }): VNode {
  const [error] = useErrorBoundary();
  if (error) return <Notice tone="bad">This page failed to render: {String(error)}</Notice>;
  switch (section) {
    case "":
      return <OverviewPage />;
    case "apps":
      return id ? <AppPage app={parseKey(id)} /> : <AppsPage />;
    case "jobs":
      return id ? <JobPage job={parseKey(id)} tab={tab} /> : <JobsPage />;
    case "run":
      return <RunPage />;
    case "allocations":
      return id ? <AllocPage id={id} tab={tab} /> : <JobsPage />;
    // Nomad's CLI links to /ui/clients.
    case "clients":
    case "nodes":
      return id ? <NodePage id={id} /> : <NodesPage />;
    case "servers":
      return <ServersPage />;
    case "services":
      return id ? <ServicePage service={parseKey(id)} /> : <ServicesPage />;
    case "volumes":
      return <VolumesPage />;
    case "variables":
      return id ? <VariablePage variable={id === "new" ? undefined : parseKey(id)} /> : <VariablesPage />;
    case "events":
      return <EventsPage />;
    default:
      return (
        <Page title="Not found">
          <Empty>There is no such page.</Empty>
        </Page>
      );
  }
}

function App(): VNode {
  const current = useStore(session);
  const path = segments(useStore(route));
  if (current.kind === "starting") return <Gate />;
  if (current.kind === "unavailable") {
    return (
      <Gate>
        <Notice tone="bad">{current.reason} Retrying…</Notice>
      </Gate>
    );
  }
  if (current.kind === "signed-out") return <SignIn reason={current.reason} />;
  if (path[0] === "sign-in") return <SignIn reason="" />;
  // The keys drop what was loaded for another token or object.
  return (
    <Shell key={token.value}>
      <CurrentPage key={path.slice(0, 2).join("/")} path={path} />
    </Shell>
  );
}

applyTheme();
startSession();
render(<App />, document.body);
