// Asks for an ACL token.

import type { VNode } from "preact";
import { useEffect } from "preact/hooks";
import { useTask } from "../components/action";
import { type Children, Notice } from "../components/basics";
import { Logo } from "../components/icon";
import { navigate } from "../state/router";
import { signIn } from "../state/session";

export function Gate({ children }: Children): VNode {
  return (
    <main class="gate">
      <h1 class="brand">
        <Logo /> floe
      </h1>
      {children}
    </main>
  );
}

export function SignIn({ reason }: { reason: string }): VNode {
  const task = useTask();
  useEffect(() => {
    document.title = "Sign in · floe";
  }, []);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const secret = String(new FormData(event.currentTarget as HTMLFormElement).get("token")).trim();
    void task.run(async () => {
      await signIn(secret);
      if (location.pathname === "/ui/sign-in") navigate("/ui/");
    });
  };
  return (
    <Gate>
      <form class="card" onSubmit={submit}>
        {task.error ? <Notice tone="bad">{task.error.message}</Notice> : reason && <Notice tone="warn">{reason}</Notice>}
        <p>
          Run <code>floe ui</code> to get a link that signs you in, or paste the secret of an ACL token.
        </p>
        <label class="field">
          ACL token
          <input name="token" type="password" required autocomplete="off" />
        </label>
        <button type="submit" class="primary" disabled={task.isBusy}>
          Sign in
        </button>
      </form>
    </Gate>
  );
}
