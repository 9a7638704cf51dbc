//! The form for name, password and code. The server treats setting up a second factor and changing a password as signing in, so all use it.

import { TextInput } from "@mantine/core";
import { useRef, useState } from "react";
import { inWords } from "../../api/problem";
import { type Enrolment, setPassword, signIn } from "../../api/session";
import { Command } from "../../components/ActionButton";
import { onDemand } from "../../components/ErrorBoundary";

const QrCode = onDemand(() => import("../../components/QrCode"));
const PASSWORD_MIN = 10;

/** Runs one request of a form at a time, and keeps the reason of its failure. */
export function useAttempt(reason = "") {
  const [busy, setBusy] = useState(false);
  const [refused, setRefused] = useState(reason);
  const attempt = (work: () => Promise<unknown>) => (event: React.SyntheticEvent) => {
    event.preventDefault();
    if (busy) return;
    setBusy(true);
    setRefused("");
    void work()
      .catch((error) => setRefused(inWords(error)))
      .finally(() => setBusy(false));
  };
  const alert = refused && (
    <p className="refused wrapped" role="alert">
      {refused}
    </p>
  );
  return { busy, alert, attempt };
}

interface Props {
  label: string;
  /** The user who is signed in already. */
  user?: string;
  /** The secret of a setup link, which replaces the name and the old password. */
  setup?: string;
  change?: "password" | "second factor";
  /** Whether the user has a second factor, if that is known. */
  hasCode?: boolean;
  /** Called when the browser has a new session. */
  signedIn?: () => void;
  /** Called when the form has nothing more to show. */
  done: () => void;
  /** Other ways to sign in, shown above the first step. */
  children?: React.ReactNode;
}

export function PasswordForm({ label, user, setup, change, hasCode = true, signedIn, done, children }: Props) {
  const [typed, setTyped] = useState({ name: user ?? "", password: "", next: "", repeated: "", code: "" });
  const [step, setStep] = useState<{ needs: "code" } | Enrolment>();
  const [recovery, setRecovery] = useState<string[]>();
  const { busy, alert, attempt } = useAttempt();
  const codeInput = useRef<HTMLInputElement>(null);
  const field = (name: keyof typeof typed) => ({
    name,
    value: typed[name],
    required: true,
    withAsterisk: false,
    onChange: ({ target: { value } }: React.ChangeEvent<HTMLInputElement>) =>
      setTyped((now) => ({ ...now, [name]: value })),
  });
  const enrolment = step?.needs === "enrolment" ? step : undefined;
  // A setup link works once, so it is not sent again when the name is known.
  const isLinkUnused = !!setup && !typed.name;
  const asksNew = setup ? isLinkUnused : change === "password";

  const submit = attempt(async () => {
    if (asksNew && [...typed.next].length < PASSWORD_MIN)
      throw new Error(`The new password needs at least ${PASSWORD_MIN} characters.`);
    if (asksNew && typed.next !== typed.repeated) throw new Error("The two new passwords differ.");
    const [name, password] = isLinkUnused
      ? [(await setPassword(setup, typed.next)).user, typed.next]
      : [typed.name.trim(), typed.password];
    setTyped((now) => ({ ...now, name, password }));
    const outcome = await signIn({
      user: name,
      password,
      code: typed.code.replace(/\s/g, "") || undefined,
      ticket: enrolment?.ticket,
      enrol: change === "second factor" || undefined,
      new_password: change === "password" ? typed.next : undefined,
    }).finally(() => setTyped((now) => ({ ...now, code: "" })));
    if (outcome.needs) {
      setStep(outcome);
      return codeInput.current?.focus();
    }
    signedIn?.();
    if (outcome.recovery_codes) setRecovery(outcome.recovery_codes);
    else done();
  });

  if (recovery)
    return (
      <div className="stack form">
        <h2 className="box-title">Recovery codes</h2>
        <p className="s2">
          Store these codes in a safe place. Each replaces the code from your app once. They are shown only now.
        </p>
        <Command text={recovery.join("\n")} />
        <button type="button" className="btn pri big" autoFocus onClick={done}>
          Continue
        </button>
      </div>
    );
  return (
    <form onSubmit={submit} className="stack form">
      {enrolment ? (
        <>
          <p className="s2">
            Set up a second factor: scan this QR code with an authenticator app, or enter the secret there.
          </p>
          <div className="qr">
            <QrCode text={enrolment.uri} />
          </div>
          <code className="cmd">{enrolment.secret}</code>
        </>
      ) : (
        <>
          {children}
          {!isLinkUnused && (
            <TextInput
              {...field("name")}
              label="Name"
              readOnly={!!(user || setup)}
              autoFocus={!user && !setup}
              data-autofocus={!user || undefined}
              autoComplete="username"
              autoCapitalize="none"
              spellCheck={false}
            />
          )}
          {!setup && (
            <TextInput
              {...field("password")}
              type="password"
              label={asksNew ? "Current password" : "Password"}
              data-autofocus={!!user || undefined}
              autoComplete="current-password"
            />
          )}
          {asksNew && (
            <TextInput
              {...field("next")}
              type="password"
              label="New password"
              description={`At least ${PASSWORD_MIN} characters`}
              data-autofocus={!!setup || undefined}
              autoComplete="new-password"
            />
          )}
          {asksNew && (
            <TextInput {...field("repeated")} type="password" label="Repeat new password" autoComplete="new-password" />
          )}
        </>
      )}
      {(step || (hasCode && !setup)) && (
        <TextInput
          {...field("code")}
          ref={codeInput}
          required={!!step}
          autoFocus={!!step}
          label="Code"
          autoComplete="one-time-code"
          autoCapitalize="none"
          spellCheck={false}
          inputMode={enrolment && "numeric"}
          description={
            enrolment
              ? "The 6 digits that the app shows"
              : step || user
                ? "From your authenticator app, or a recovery code"
                : "From your authenticator app, if you have set one up"
          }
        />
      )}
      {step?.needs === "code" && !alert && (
        <p className="warn small" role="status">
          This account has a second factor. Enter its code.
        </p>
      )}
      {alert}
      <button type="submit" className="btn pri big" aria-busy={busy}>
        {busy ? "Checking" : enrolment ? "Confirm code" : setup && !isLinkUnused ? "Sign in" : label}
      </button>
    </form>
  );
}
