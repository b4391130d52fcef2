// Who is signed in.

import { asApiError, send, TOKEN_KEY, token, tokenRejection } from "../api/client";
import type { Schemas } from "../api/types";
import { Store } from "./store";

export type Session =
  | { kind: "starting" }
  | { kind: "unavailable"; reason: string }
  | { kind: "signed-out"; reason: string }
  | { kind: "open" | "anonymous" }
  | { kind: "token"; token: Schemas["AclToken"] };

export const session = new Store<Session>({ kind: "starting" });
const RETRY_MS = 3000;

function remember(secret: string): void {
  if (secret) localStorage.setItem(TOKEN_KEY, secret);
  else localStorage.removeItem(TOKEN_KEY);
  token.set(secret);
  tokenRejection.set("");
}

export async function signIn(secret: string): Promise<void> {
  if (!/^[\x21-\x7e]+$/.test(secret)) throw new Error("A token has only ASCII letters, digits and punctuation.");
  const own: Schemas["AclToken"] = await (await send("/v1/acl/token/self", {}, secret)).json();
  remember(secret);
  session.set({ kind: "token", token: own });
}

export function signOut(reason = ""): void {
  remember("");
  session.set({ kind: "signed-out", reason });
}

/** Finds out whether ACLs are enabled, and what the stored token is worth. */
async function identify(): Promise<void> {
  try {
    session.set({ kind: "token", token: await (await send("/v1/acl/token/self")).json() });
  } catch (thrown) {
    const { status, message } = asApiError(thrown);
    if (status === 400 && message.startsWith("ACL support disabled")) {
      session.set({ kind: "open" });
    } else if (status !== 403) {
      session.set({ kind: "unavailable", reason: message });
      setTimeout(identify, RETRY_MS);
    } else if (session.value.kind !== "signed-out") {
      const anonymous = await send("/v1/jobs?namespace=*&per_page=1&stale=true").catch(() => undefined);
      session.set(anonymous ? { kind: "anonymous" } : { kind: "signed-out", reason: message.includes("plain HTTP") ? message : "" });
    }
  }
}

/** Takes the one-time token out of the URL. `floe ui` puts it into the fragment, and Nomad's CLI into the query. */
function takeOneTimeToken(): string | null {
  const url = new URL(location.href);
  const secret = new URLSearchParams(url.hash.slice(1)).get("ott") ?? url.searchParams.get("ott");
  if (secret) {
    url.hash = "";
    url.searchParams.delete("ott");
    history.replaceState(null, "", url);
  }
  return secret;
}

async function exchange(secret: string): Promise<void> {
  try {
    const response = await send(
      "/v1/acl/token/onetime/exchange",
      { method: "POST", body: JSON.stringify({ OneTimeSecretID: secret }) },
      "",
    );
    const exchanged: { Token: Schemas["AclToken"] } = await response.json();
    await signIn(exchanged.Token.SecretID);
  } catch (thrown) {
    if (token.value) return identify();
    signOut(`The sign-in link did not work: ${asApiError(thrown).message}. Run floe ui again.`);
  }
}

export function startSession(): void {
  tokenRejection.subscribe((reason) => {
    if (reason) signOut(reason.includes("expired") ? "Your token has expired." : "Your token was deleted or is unknown to this cluster.");
  });
  // Another tab signed in or out.
  addEventListener("storage", (event) => event.key === TOKEN_KEY && location.reload());
  addEventListener("hashchange", () => location.hash.startsWith("#ott=") && location.reload());
  const secret = takeOneTimeToken();
  void (secret ? exchange(secret) : identify());
}
