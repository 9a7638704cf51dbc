//! The user menu: account, theme and sign-out.

import { Menu, useMantineColorScheme } from "@mantine/core";
import { IconUserShield } from "@tabler/icons-react";
import { useNavigate } from "@tanstack/react-router";
import { may } from "../api/action";
import { connection } from "../api/connection";
import { useConnection, useLacksAccount } from "../api/live";
import { browserSince } from "../lib/format";

function AccountItem() {
  const navigate = useNavigate();
  const isUser = useConnection().identity?.kind === "user";
  const lacksAccount = useLacksAccount();
  if (!isUser && !lacksAccount) return null;
  return (
    <Menu.Item onClick={() => void navigate({ to: isUser ? "/account" : "/access" })}>
      {isUser ? "Your account" : "Create your user account"}
    </Menu.Item>
  );
}

/** `short`: without words, for the top of a phone. */
export function UserMenu({ short }: { short?: boolean }) {
  const { identity } = useConnection();
  const navigate = useNavigate();
  const { colorScheme, setColorScheme } = useMantineColorScheme();
  const name = browserSince(identity?.name ?? "") ? "sign-in link" : identity?.name;
  return (
    <Menu position={short ? "bottom-end" : "top-start"} shadow="md" width={204}>
      <Menu.Target>
        {short ? (
          <button type="button" className="btn quiet phone" aria-label="User menu">
            <IconUserShield size={21} stroke={1.75} />
          </button>
        ) : (
          <button type="button" className="who">
            <IconUserShield size={15} stroke={1.75} />
            <span className="ell">{name}</span>
            <span>{identity?.scope}</span>
          </button>
        )}
      </Menu.Target>
      <Menu.Dropdown>
        {short && (
          <Menu.Label>
            {name}, {identity?.scope}
          </Menu.Label>
        )}
        <AccountItem />
        <Menu.Label>Theme</Menu.Label>
        {(["auto", "dark", "light"] as const).map((scheme) => (
          <Menu.Item
            key={scheme}
            onClick={() => setColorScheme(scheme)}
            rightSection={scheme === colorScheme ? "✓" : ""}
          >
            {{ auto: "System setting", dark: "Dark", light: "Light" }[scheme]}
          </Menu.Item>
        ))}
        <Menu.Divider />
        <Menu.Item onClick={() => void navigate({ to: "/objects" })}>All objects and actions</Menu.Item>
        {short && may(identity?.scope, "operate") && (
          <Menu.Item onClick={() => void navigate({ to: "/changes" })}>Your changes as a script</Menu.Item>
        )}
        <Menu.Item onClick={() => void connection.signOut()}>Sign out</Menu.Item>
      </Menu.Dropdown>
    </Menu>
  );
}
