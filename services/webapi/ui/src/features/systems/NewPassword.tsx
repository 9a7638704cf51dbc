//! The password of a new virtual machine, beside its console. The server keeps only a hash, and this page keeps it only in memory.

import { useState } from "react";
import { named, type Resource } from "../../api/resource";
import { useResource } from "../../api/resources";

/** By the name of the system. */
export const newPasswords = new Map<string, string>();

/** These letters are at the same place on most keyboards, and cannot be mistaken for each other. */
const LETTERS = "bcdefghjknprstuv";

/** 64 random bits. */
export const generatePassword = (): string =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => LETTERS[byte % LETTERS.length]).join("");

export function NewPassword({ system: { name, spec } }: { system: Resource<"system"> }) {
  const [password, setPassword] = useState(newPasswords.get(name));
  const user = useResource("image", named(spec.disks)[0]?.image ?? "")?.spec.template?.login;
  const dismiss = () => {
    newPasswords.delete(name);
    setPassword(undefined);
  };
  if (!password) return null;
  return (
    <section className="card row wrap" aria-label="Password" style={{ marginBottom: 14 }}>
      <span className="grow">
        Sign in as {user ? <b>{user}</b> : "the default user of the image"} with the password{" "}
        <code className="mono">{password}</code>
        <p className="s2 small">Store it now. ACP cannot show it again.</p>
      </span>
      <button type="button" className="btn s" onClick={dismiss}>
        Dismiss
      </button>
    </section>
  );
}
