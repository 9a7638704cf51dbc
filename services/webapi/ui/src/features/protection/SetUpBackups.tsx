//! The dialog that creates a repository and a daily schedule, and then offers the recovery kit.

import { IconCheck, IconClock, IconKey } from "@tabler/icons-react";
import { useState } from "react";
import { type Action, act } from "../../api/action";
import { useServers } from "../../api/live";
import { placeOn } from "../../api/resource";
import { useResource } from "../../api/resources";
import type { Plan, SetUpBackupsReply, SetUpBackupsRequest } from "../../api/schema";
import { Said } from "../../components/basics";
import { Effect } from "../../components/Effect";
import type { FieldError } from "../../forms/context";
import type { Field } from "../../forms/fields";
import { groupOf, PlanEffects, Tabs, textField } from "../../forms/flow";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { ownTimeZone } from "../../lib/format";
import { word } from "../../lib/spec";
import { DownloadKit } from "./buttons";

const TABS = ["NFS", "S3", "SFTP", "REST server", "Directory"] as const;
type Tab = (typeof TABS)[number];
type Value = Partial<
  Record<"server" | "path" | "user" | "password" | "time", string> & {
    more: Pick<SetUpBackupsRequest, "repository" | "schedule" | "keep">;
  }
>;

const [TIME, REPOSITORY] = ["02:30", "backup"];
const needed = (name: string, title: string, description = "") =>
  textField(name, title, { isRequired: true, description });
const secret = (title: string, isRequired = true) => textField("password", title, { "x-secret": true, isRequired });

const FIELDS: Record<Tab, Field[]> = {
  NFS: [needed("server", "Server"), needed("path", "Path", "The exported directory, like `/volume1/backup`.")],
  S3: [
    needed("server", "URL", "Like `https://s3.example.org`."),
    needed("path", "Bucket"),
    needed("user", "Access key"),
    secret("Secret key"),
  ],
  SFTP: [
    needed("server", "Server"),
    needed("path", "Path"),
    needed("user", "User"),
    { ...secret("Password or private key"), format: "multiline" },
  ],
  "REST server": [
    needed("server", "URL", "Like `https://nas.example.org:8000/acp`."),
    textField("user", "User"),
    secret("Password", false),
  ],
  Directory: [
    needed("path", "Path", "A directory on each node, like `/srv/backup`. Mount a share there first, if you have one."),
  ],
};
const COMMON = [
  textField("time", "Every day at", { default: TIME, description: "In the time zone of this browser." }),
  groupOf("more", "All settings", [
    textField("repository", "Name of the repository", { default: REPOSITORY }),
    textField("schedule", "Name of the schedule", { default: "nightly" }),
    textField("keep", "Backups to keep", { default: "daily=7,weekly=4" }),
  ]),
];

function actionOf(tab: Tab, { user = "", password = "", time = TIME, more, ...value }: Value): Action {
  const [server, path] = [value.server?.trim() ?? "", value.path?.trim() ?? ""];
  const absolute = path.replace(/^\/?/, "/");
  const location = {
    NFS: `nfs:${server}:${absolute}`,
    S3: `s3:${server.replace(/\/$/, "")}${absolute}`,
    SFTP: `sftp:${user}@${server}${path.startsWith("/") ? "" : "/~"}${absolute}`,
    "REST server": `rest:${server}`,
    Directory: path,
  }[tab];
  const login = (tab === "SFTP" ? password : (user || password) && `${user}:${password}`) || undefined;
  const options = { ...more, at: time.trim(), time_zone: ownTimeZone() };
  const words = Object.entries({ login: login && "@login-file", ...options }).flatMap(([name, text]) =>
    text ? ` --${name.replace("_", "-")} ${word(text)}` : [],
  );
  return {
    ...act("setUpBackups", "Save and back up now", { location, login, ...options }),
    command: `acpctl backup setup ${word(location)}${words.join("")}`,
    hasSecret: !!login,
  };
}

function fieldOf(tab: Tab, { field, message }: FieldError): string {
  const name = /\b(location|login|at|keep|repository|schedule): /.exec(message)?.[1] ?? field?.split("/").at(-1) ?? "";
  const own: Record<string, string> = {
    location: tab === "Directory" ? "/path" : "/server",
    login: "/password",
    at: "/time",
  };
  return own[name] ?? (["keep", "repository", "schedule"].includes(name) ? `/more/${name}` : "");
}

/** The tab stays while the dialog is closed, like the input. */
let lastTab: Tab = "NFS";

export default function SetUpBackups({ close }: { close: () => void }) {
  const [tab, setTab] = useState(lastTab);
  const [saved, setSaved] = useState<SetUpBackupsReply>();
  /** The input that was sent last, for a correction. */
  const [sent, setSent] = useState<{ tab: Tab; value: Value }>();
  const choose = (next: Tab) => {
    lastTab = next;
    setTab(next);
  };
  return (
    <SchemaDialog title="Set up backups" close={close} isFlow={!saved}>
      {saved ? (
        <Saved {...saved} back={() => setSaved(undefined)} close={close} />
      ) : (
        <SchemaForm
          id={`backups ${tab}`}
          key={tab}
          root={groupOf("", "", [...FIELDS[tab], ...COMMON])}
          initial={sent?.tab === tab ? sent.value : {}}
          action={(value) => actionOf(tab, value)}
          label="Save and back up now"
          hasPlan
          about={<Tabs all={TABS} tab={tab} set={choose} />}
          flow={{ fieldOf: (error) => fieldOf(tab, error), effects: (_value, plan) => <Effects plan={plan} /> }}
          done={(answer, value) => {
            setSent({ tab, value });
            setSaved(answer?.body as SetUpBackupsReply);
          }}
          cancel={close}
        />
      )}
    </SchemaDialog>
  );
}

const Effects = ({ plan }: { plan?: Plan }) => (
  <>
    <PlanEffects plan={plan} />
    <Effect icon={IconKey} title="You get a recovery kit">
      after the loss of the site, no backup can be read without it
    </Effect>
  </>
);

/** Shows whether each node can open the repository. */
function Saved({
  repository: name,
  version,
  back,
  close,
}: SetUpBackupsReply & { back: () => void; close: () => void }) {
  const repository = useResource("repository", name);
  const nodes = useServers().map((member) => {
    const place = repository && placeOn(repository, member.name);
    return { member, place: place && (place.status.observed ?? 0) >= version ? place : undefined };
  });
  const isReady = nodes.some(({ place }) => place?.state === "ready");
  const hasFailed = nodes.some(({ place }) => place?.state === "failed");
  // Each node creates a repository if it finds none.
  const ids = new Set(nodes.flatMap(({ place }) => place?.status.id ?? []));
  return (
    <div className="stack">
      <ul className="effects" aria-live="polite">
        {nodes.map(({ member, place }) =>
          place?.state === "failed" ? (
            <Effect key={member.uid} title={`Saved, but not applied on ${member.name}`}>
              <Said text={place.reason} />
            </Effect>
          ) : (
            <Effect
              key={member.uid}
              icon={place ? IconCheck : IconClock}
              title={place ? `${member.name} has opened the repository` : `Waiting for ${member.name}`}
            />
          ),
        )}
        {ids.size > 1 && (
          <Effect title="These backups are lost with their node">
            the nodes do not see each other's files there. Add a repository on a server too
          </Effect>
        )}
      </ul>
      {isReady && (
        <p>
          The first backups begin now; the page Protection shows them. Store the recovery kit outside this site, and
          keep it secret. It contains the key of the backups.
        </p>
      )}
      <div className="row wrap">
        {repository && isReady && <DownloadKit repository={repository} look="pri" />}
        {hasFailed && (
          <button type="button" className="btn" onClick={back}>
            Change settings
          </button>
        )}
        <button type="button" className="btn quiet" onClick={close}>
          Close
        </button>
      </div>
    </div>
  );
}
