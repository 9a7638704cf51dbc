//! The account of the signed-in user: password, second factor, sessions and keys.

import { Link } from "@tanstack/react-router";
import { useState } from "react";
import { act } from "../../api/action";
import { refresh, useApi } from "../../api/client";
import { connection } from "../../api/connection";
import { useConnection } from "../../api/live";
import { statusOf } from "../../api/problem";
import { isTenant } from "../../api/rights";
import type { Principal } from "../../api/schema";
import { Page } from "../../app/Page";
import { Failed, Head, Waiting } from "../../components/basics";
import { Dialog } from "../../components/Dialog";
import { ask, FormButton } from "../../forms/FormDialog";
import { Keys } from "./Keys";
import { PasswordForm } from "./PasswordForm";
import { Sessions } from "./Sessions";
import { AccessReason, providerOf } from "./Users";

const TITLES = { password: "Change password", "second factor": "Set up second factor" };

export function AccountPage() {
  const { identity } = useConnection();
  return (
    <Page title="Your account" isNow>
      {!identity ? (
        <Waiting rows={6} />
      ) : identity.kind === "user" ? (
        <Account identity={identity} />
      ) : (
        <div className="nothing">
          <h1 className="say">You are not signed in as a user</h1>
          <p>An API key or a sign-in link has no account.</p>
          <Link to="/access" className="btn">
            Show users
          </Link>
        </div>
      )}
    </Page>
  );
}

function Account({ identity }: { identity: Principal }) {
  const [name, uid] = [identity.name ?? "", identity.user ?? ""];
  const {
    data: user,
    error,
    refetch,
  } = useApi("/v1/users/{name}", { name }, isTenant(identity) ? { refetchInterval: Infinity } : {});
  const [change, setChange] = useState<keyof typeof TITLES>();
  // The server hides all users from tenants, also their own. The form asks for a code if it turns out to need one.
  const isHidden = isTenant(identity) && statusOf(error) === 404;
  const hasCode = !!user?.status?.second_factor;
  const button = (what: keyof typeof TITLES) => (
    <button type="button" className="btn s" aria-haspopup="dialog" onClick={() => setChange(what)}>
      {TITLES[what]}
    </button>
  );
  const close = () => {
    setChange(undefined);
    refresh();
  };
  return (
    <div className="account">
      <h1 className="say">{user?.spec.display ? `${user.spec.display} (${name})` : name}</h1>
      <AccessReason name={name} />
      <section className="sec">
        <Head title="Sign-in" />
        {!user && !isHidden ? (
          error ? (
            <Failed error={error} retry={() => void refetch()} />
          ) : (
            <Waiting rows={2} />
          )
        ) : user && providerOf(user) ? (
          <p className="s2">You sign in with {providerOf(user)}. Change your password and second factor there.</p>
        ) : (
          <ul className="lines">
            <li className="row entry">
              <b className="grow">Password</b>
              {button("password")}
            </li>
            <li className="row entry">
              <span className="grow">
                <b>Second factor</b>
                {hasCode ? (
                  <small className="s3 small">Authenticator app. To replace it, ask an admin to reset it.</small>
                ) : (
                  user && <small className="warn small">none</small>
                )}
              </span>
              {!hasCode && button("second factor")}
            </li>
          </ul>
        )}
      </section>
      <SshKeys />
      <Sessions owner={{ name, uid }} />
      <Keys owner={uid} />
      {change && (
        <Dialog onClose={close} title={<b>{TITLES[change]}</b>} size={440} centered>
          <PasswordForm
            label={change === "password" ? TITLES.password : "Continue"}
            user={name}
            change={change}
            hasCode={hasCode}
            signedIn={() => void connection.reconnect()}
            done={close}
          >
            <p className="s2">
              {change === "password"
                ? "Your other sessions end. Your API keys stay valid."
                : "Confirm that it is you first."}
            </p>
          </PasswordForm>
        </Dialog>
      )}
    </div>
  );
}

/** The public keys that “New VM” offers. */
function SshKeys() {
  const keys = useApi("/v1/whoami", {}).data?.ssh_keys ?? [];
  const question = ask({
    title: "Edit SSH keys",
    about: "Existing systems keep the keys that they have.",
    fields: { keys: { label: "Public keys, one per line", lines: true, value: keys.join("\n") } },
    make: ({ keys }) => ({
      ...act("setSshKeys", "Save", { keys: keys.split("\n").flatMap((key) => key.trim() || []) }),
      scope: "read",
    }),
  });
  return (
    <section className="sec">
      <Head title="SSH keys" beside="for new virtual machines" more={<FormButton question={question} look="s" />} />
      <p className="s2 wrapped">
        {keys.map((key) => key.split(" ").slice(2).join(" ") || key.split(" ")[0]).join(", ") || "None yet."}
      </p>
    </section>
  );
}
