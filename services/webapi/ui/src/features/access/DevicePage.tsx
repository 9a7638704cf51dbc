//! Approves or denies `acpctl login`. The code has to be typed: a link with the code in it could trick a user into approving.

import { TextInput } from "@mantine/core";
import { useState } from "react";
import { connection } from "../../api/connection";
import { useConnection } from "../../api/live";
import { inWords, statusOf } from "../../api/problem";
import { type Device, device, deviceCode } from "../../api/session";
import { Page } from "../../app/Page";
import { useAttempt } from "./PasswordForm";

export function DevicePage() {
  const { identity, state } = useConnection();
  const [typed, setTyped] = useState("");
  const [asking, setAsking] = useState<Device & { code: string }>();
  const [result, setResult] = useState("");
  // Why this session cannot approve.
  const [obstacle, setObstacle] = useState("");
  const { busy, alert, attempt } = useAttempt();
  const failed = (error: unknown) => {
    if (statusOf(error) === 401) return connection.askToSignIn();
    if (statusOf(error) === 403) return setObstacle(inWords(error));
    if (statusOf(error) === 404) setAsking(undefined);
    throw error;
  };
  const find = attempt(async () => {
    const code = deviceCode(typed);
    if (!code) throw new Error("A code has 8 letters and digits, like KTRW-8842.");
    await device("GET", code).then((found) => setAsking({ ...found, code }), failed);
  });
  const answer = (method: "POST" | "DELETE", text: string) =>
    attempt(() =>
      device(method, asking!.code).then(() => {
        setObstacle("");
        setResult(text);
      }, failed),
    );
  return (
    <Page title="Device sign-in" isNow>
      <div className="stack form device">
        <h1 className="say">Sign in a device</h1>
        {result ? (
          <p role="status">{result}</p>
        ) : asking ? (
          <>
            <p className="wrapped">
              <b>{asking.program}</b> at <b>{asking.from}</b> asks to sign in with the code{" "}
              <b className="mono">{asking.code}</b>.
            </p>
            <p className="s2">
              Approve only if you started this yourself.
              {identity?.kind === "user" && ` The device will act as ${identity.name}, with scope ${identity.scope}.`}
            </p>
            {alert}
            <div className="row">
              <button
                type="button"
                className="btn pri big"
                disabled={busy || !!obstacle}
                onClick={answer("POST", `Approved: ${asking.program} is signed in. You can return to the terminal.`)}
              >
                Approve
              </button>
              <button
                type="button"
                className="btn big"
                disabled={busy}
                onClick={answer("DELETE", `Denied: ${asking.program} is not signed in.`)}
              >
                Deny
              </button>
            </div>
          </>
        ) : (
          <form onSubmit={find} className="stack form">
            {/* The field must not take the focus from the sign-in form, and gets it afterwards. */}
            <TextInput
              key={state}
              autoFocus={state === "open"}
              label="Device code"
              description="The code that your terminal shows"
              placeholder="XXXX-XXXX"
              value={typed}
              onChange={(event) => setTyped(event.target.value)}
              autoComplete="off"
              autoCapitalize="characters"
              spellCheck={false}
            />
            {alert}
            <button type="submit" className="btn pri big" aria-busy={busy}>
              Continue
            </button>
          </form>
        )}
        {obstacle && (
          <>
            <p className="refused" role="alert">
              {obstacle}
            </p>
            <button
              type="button"
              className="btn"
              onClick={() => {
                setObstacle("");
                connection.askToSignIn();
              }}
            >
              Sign in again
            </button>
          </>
        )}
      </div>
    </Page>
  );
}
