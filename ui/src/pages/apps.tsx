// The page that lists the apps.

import type { VNode } from "preact";
import { Apps } from "../components/apps";
import { Page } from "../components/basics";
import { namespace } from "../state/router";
import { useStore } from "../state/store";

export function AppsPage(): VNode {
  return (
    <Page title="Apps" command="floe apps">
      <Apps namespace={useStore(namespace)} isAlone />
    </Page>
  );
}
