//! The sign-in form, and the form of a setup link. They lie over the page, which keeps everything that was typed.

import { Modal, TextInput } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { connection } from "../../api/connection";
import { useConnection } from "../../api/live";
import { statusOf } from "../../api/problem";
import { createFirstAdmin, ending, goToProvider, readProviders, setupLink, signIn } from "../../api/session";
import { Waiting } from "../../components/basics";
import { Ring } from "../../components/Glyph";
import { PasswordForm, useAttempt } from "./PasswordForm";

const KEY = /^acpk\.[0-9a-f]{64}$/i;
const PROVIDERS_AGAIN_MS = 10_000;

/** Shows nothing while the user is signed in and has not opened a setup link. */
export function SignIn() {
  const { state } = useConnection();
  const [setup, setSetup] = useState(setupLink);
  useEffect(() => {
    if (state === "open") ending.notice = undefined;
  }, [state]);
  if (!setup && state !== "signed-out") return null;
  const { notice } = ending;
  const title = setup ? "Set your password" : (notice?.title ?? "Sign in");
  return (
    <Modal
      key={title}
      opened
      onClose={() => {}}
      withCloseButton={false}
      centered
      size={440}
      padding={28}
      zIndex={250}
      attributes={{ content: { "aria-label": title } }}
      overlayProps={{ backgroundOpacity: 0.9, color: "var(--ground)" }}
      transitionProps={{ duration: 0 }}
    >
      <div className="stack form">
        <div className="row" style={{ gap: 12 }}>
          <Ring heard={[true, true, true, true, true]} grey size={36} />
          <div className="grow">
            <h1 className="say">{title}</h1>
            <p className="s2 small ell">on {location.hostname}</p>
          </div>
        </div>
        {notice && (
          <p role="status">
            {notice.text} {notice.host && <a href={`https://${notice.host}:${location.port}/`}>Open the cluster</a>}
          </p>
        )}
        {setup ? (
          <Setup
            secret={setup}
            close={() => {
              setSetup(undefined);
              void connection.reconnect();
            }}
          />
        ) : (
          <Methods />
        )}
      </div>
    </Modal>
  );
}

function Setup({ secret, close }: { secret: string; close: () => void }) {
  const [isSignedIn, setSignedIn] = useState(false);
  return (
    <>
      <PasswordForm label="Set password" setup={secret} signedIn={() => setSignedIn(true)} done={close} />
      {!isSignedIn && (
        <button type="button" className="btn quiet" onClick={close}>
          Cancel
        </button>
      )}
    </>
  );
}

function Methods() {
  const { data, isFetched } = useQuery({
    queryKey: ["providers"],
    queryFn: readProviders,
    retry: false,
    gcTime: 0,
    refetchInterval: ({ state }) => !state.data && PROVIDERS_AGAIN_MS,
  });
  const { alert, attempt } = useAttempt(connection.refused);
  const [wantsKey, setWantsKey] = useState<boolean>();
  // The session exists, and the form still shows the recovery codes.
  const [isSignedIn, setSignedIn] = useState(false);
  const providers = data?.providers ?? [];
  const isKey = wantsKey ?? (data?.has_users === false && !providers.length && !data.needs_setup);
  return (
    <>
      {!isSignedIn && alert}
      {isKey ? (
        <KeyForm />
      ) : !isFetched && wantsKey === undefined ? (
        <Waiting rows={4} />
      ) : data?.needs_setup ? (
        <FirstAdminForm />
      ) : (
        <PasswordForm label="Sign in" signedIn={() => setSignedIn(true)} done={() => void connection.reconnect()}>
          {providers.map((name) => (
            <button key={name} type="button" className="btn big" onClick={attempt(() => goToProvider(name))}>
              Continue with {name}
            </button>
          ))}
          {providers.length > 0 && <p className="or s3 small">or with a password</p>}
        </PasswordForm>
      )}
      {!isSignedIn && (
        <>
          <button type="button" className="btn quiet" onClick={() => setWantsKey(!isKey)}>
            {isKey ? (data?.needs_setup ? "Use the setup code" : "Use a password") : "Use an API key"}
          </button>
          <p className="s2 small">
            No access? Run <code className="mono">acpctl web</code> as root on a node. It prints a link that signs you
            in once.
          </p>
        </>
      )}
    </>
  );
}

function KeyForm() {
  const [typed, setTyped] = useState("");
  const { busy, alert, attempt } = useAttempt();
  const submit = attempt(async () => {
    // A key that was copied from a terminal may have a line break in it.
    const key = typed.replace(/\s/g, "");
    if (!KEY.test(key)) throw new Error("This is not an API key: a key is acpk. and 64 digits or letters from a to f.");
    await signIn({ key }).catch((error) => {
      // The server's message speaks of headers.
      throw [401, 403].includes(statusOf(error)) ? new Error("This API key is unknown, revoked or expired.") : error;
    });
    await connection.reconnect();
  });
  return (
    <form onSubmit={submit} className="stack form">
      <TextInput
        type="password"
        autoFocus
        data-autofocus
        label="API key"
        placeholder="acpk."
        value={typed}
        onChange={(event) => setTyped(event.target.value)}
        autoComplete="current-password"
      />
      {alert}
      <button type="submit" className="btn pri big" disabled={busy || !typed.trim()}>
        {busy ? "Signing in" : "Sign in"}
      </button>
    </form>
  );
}

/** Creates the first admin of a new node, and signs in. */
function FirstAdminForm() {
  const [typed, setTyped] = useState({ code: "", user: "admin", password: "", repeated: "" });
  const { busy, alert, attempt } = useAttempt();
  const field = (name: keyof typeof typed) => ({
    value: typed[name],
    spellCheck: false,
    onChange: ({ target: { value } }: React.ChangeEvent<HTMLInputElement>) =>
      setTyped((now) => ({ ...now, [name]: value })),
  });
  const submit = attempt(async () => {
    if (typed.password !== typed.repeated) throw new Error("The two passwords differ.");
    const { user } = await createFirstAdmin(typed.code, typed.user, typed.password);
    await signIn({ user, password: typed.password });
    await connection.reconnect();
  });
  return (
    <form onSubmit={submit} className="stack form">
      <TextInput
        {...field("code")}
        label="Setup code"
        description="The text console of this host shows it"
        autoFocus
        data-autofocus
        autoComplete="off"
      />
      <TextInput {...field("user")} label="Name" autoComplete="username" autoCapitalize="none" />
      <TextInput
        {...field("password")}
        type="password"
        label="Password"
        description="At least 10 characters"
        autoComplete="new-password"
      />
      <TextInput {...field("repeated")} type="password" label="Repeat password" autoComplete="new-password" />
      {alert}
      <button type="submit" className="btn pri big" aria-busy={busy}>
        Create admin
      </button>
    </form>
  );
}
