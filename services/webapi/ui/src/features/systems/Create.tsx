//! The dialog “New VM”. It sends one request, which creates and starts the system.

import { IconDatabase, IconKey, IconServer2, IconShield, IconWorld } from "@tabler/icons-react";
import { Link, useNavigate } from "@tanstack/react-router";
import { useLayoutEffect, useState } from "react";
import { act } from "../../api/action";
import { useApi } from "../../api/client";
import { kindInfo } from "../../api/document";
import { useServers } from "../../api/live";
import { ApiError } from "../../api/problem";
import { useResources } from "../../api/resources";
import { shortName } from "../../api/rights";
import type { ImageSpec, Plan, SystemSpec } from "../../api/schema";
import { perform } from "../../components/ActionButton";
import { Effect } from "../../components/Effect";
import { offered, preferred } from "../../forms/choices";
import type { FieldError } from "../../forms/context";
import { type Field, fieldsBelow, toField } from "../../forms/fields";
import { choiceField, groupOf, Tabs, textField } from "../../forms/flow";
import { useProjectField } from "../../forms/project";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { usePlan } from "../../forms/usePlan";
import { listed, size, upper } from "../../lib/format";
import { memberStyle } from "../../lib/states";
import { notesOf } from "../../lib/tags";
import { ANY_NODE, createAction, type Machine, NO_NETWORK, namesOf, nextName, type Source } from "./createAction";
import { type Card, ImagePicker, useNewImage } from "./ImagePicker";
import { generatePassword, newPasswords } from "./NewPassword";

const TABS = ["Image", "Install from ISO", "Import a VM"] as const;
type Tab = (typeof TABS)[number];

/** A smaller image is an appliance without cloud-init, as in `acpctl`. */
const CLOUD_IMAGE_MIN = 2 ** 27;
const EMPTY_DISK_BYTES = 20 * 2 ** 30;

/** Where the browser keeps the SSH key of somebody who has no account. */
const KEY = "acp.key";

/** The controls for the places in a spec. */
const POINTERS: [RegExp, string][] = [
  [/^\/(name|count|password)$/, "/$1"],
  [/^\/spec\/(cpus|node|autostart)$/, "/$1"],
  [/^\/spec\/memory_bytes$/, "/memory"],
  [/^\/spec\/disks\/root\/size_bytes$/, "/disk"],
  [/^\/spec\/vm\/cloud_init\/keys.*/, "/key"],
  [/^\/spec(\/.+)/, "/more$1"],
];
function fieldOf({ field = "", message }: FieldError): string {
  if (/is already|exists already/.test(message)) return "/name";
  const [pattern, pointer] = POINTERS.find(([pattern]) => pattern.test(field ?? "")) ?? [];
  return pattern && pointer ? (field ?? "").replace(pattern, pointer) : "";
}

const number = (name: string, title: string, usual?: number | null, isSize = false): Field =>
  toField(name, { title, type: "integer", default: usual ?? undefined, "x-format": isSize ? "size" : undefined });
const ALL_SETTINGS = groupOf(
  "more",
  "All settings",
  fieldsBelow(toField("", kindInfo("system")?.spec ?? {})).filter(
    ({ name }) => !["cpus", "memory_bytes", "node", "autostart"].includes(name),
  ),
);

/** The choice stays while the dialog is closed, like the input. */
let last: { tab: Tab; name?: string } = { tab: "Image" };

/** The images of a tab, and the chosen one. The format of an image decides its tab. */
function useImages() {
  const { resources: images, ready } = useResources("image");
  const catalogue = useApi("/v1/catalogue", {}, { refetchInterval: 60_000 }).data?.items ?? [];
  const [picked, setPicked] = useState(last);
  const specOf = (name?: string): ImageSpec | undefined => images.find((one) => one.name === name)?.spec;
  const isIso = specOf(picked.name) ? specOf(picked.name)?.format === "iso" : picked.tab !== "Image";
  const own = images
    .filter(({ spec }) => (spec.format === "iso") === isIso)
    .sort((a, b) => Number(a.spec.format === "oci") - Number(b.spec.format === "oci"))
    .map(({ name, spec }) => ({
      name,
      title: name,
      about: spec.format === "oci" ? "container" : size(spec.size_bytes),
    }));
  const known = catalogue
    .filter(({ name }) => !isIso && !specOf(name))
    .map(({ name, description }) => ({ name, title: description, about: "catalogue" }));
  const cards: Card[] = [...own, ...known, ...(isIso ? [] : [{ name: "", title: "Empty disk", about: "no image" }])];
  const debian = known.findLast(({ name }) => /^debian-\d+$/.test(name));
  const usual =
    own[0]?.about === "container" ? (debian ?? own[0]) : (own[0] ?? (ready ? (debian ?? cards[0]) : undefined));
  const chosen = (cards.find(({ name }) => name === picked.name) ?? usual)?.name;
  const pick = (next: typeof last) => {
    last = next;
    setPicked(next);
  };
  const source: Source = isIso ? { cd: chosen } : { image: chosen || undefined };
  const tab: Tab = isIso ? "Install from ISO" : "Image";
  return { cards, chosen, spec: specOf(chosen), source, tab, pick };
}

/** The SSH keys of the user's account, and a function that adds one. */
function useSshKeys() {
  const caller = useApi("/v1/whoami", {}).data;
  const keys = caller?.ssh_keys ?? (caller?.user ? [] : [localStorage.getItem(KEY) ?? ""].filter(Boolean));
  const remember = (key = "") => {
    if (!key || keys.includes(key)) return;
    // The system has the key in any case.
    if (caller?.user)
      void perform(act("setSshKeys", "Save", { keys: [key, ...keys] }), undefined, false).catch(() => {});
    else localStorage.setItem(KEY, key);
  };
  return { keys, remember };
}

export default function Create({ close, importMachine }: { close: () => void; importMachine: (file?: File) => void }) {
  const navigate = useNavigate();
  const systems = useResources("system").resources;
  const networks = useResources("network").resources;
  const nodes = useServers().flatMap((one) => (memberStyle(one).glyph === "runs" ? one.name : []));
  const { cards, chosen, spec, source, tab, pick } = useImages();
  const adding = useNewImage((name) => pick({ tab, name }), importMachine);
  const { keys, remember } = useSshKeys();
  const project = useProjectField();
  const [password] = useState(generatePassword);
  // The suggestion changes as soon as the system appears in the list, which may be before the answer arrives.
  const [sent, setSent] = useState<string>();
  const suggested =
    sent ??
    nextName(
      systems.filter((one) => !notesOf(one).tags.stack).map(({ name }) => ({ name: shortName(name).split(".")[0]! })),
    );
  // Typing replaces the suggestion, also after it has changed.
  const select = (input: unknown) => input instanceof HTMLInputElement && input.value === suggested && input.select();
  // biome-ignore lint/correctness/useExhaustiveDependencies: only a new suggestion is selected
  useLayoutEffect(() => void select(document.activeElement), [suggested]);

  const isContainer = spec?.format === "oci";
  const hasLogin = !!source.image && !isContainer;
  const hasPassword = hasLogin && (!spec || spec.size_bytes >= CLOUD_IMAGE_MIN);
  const [os, setOs] = useState<string>();
  const base = { name: project.fullName(suggested), os, disk: chosen ? undefined : EMPTY_DISK_BYTES };
  const usual: SystemSpec | undefined =
    usePlan(chosen === undefined ? undefined : createAction(source, base))?.plan?.changes[0]?.after ?? undefined;
  const networksOf = ({ node }: Machine) => offered(networks, node === ANY_NODE ? "" : (node ?? ""));
  const whole = (value: Machine) => ({
    ...value,
    name: project.fullName(value.name ?? suggested, value.project),
    network: value.network ?? (preferred(networksOf(value), project.fullName("default", value.project)) || NO_NETWORK),
    disk: isContainer ? undefined : (value.disk ?? base.disk),
    os: isContainer ? undefined : value.os,
    key: hasLogin ? value.key : undefined,
    password: hasPassword && value.os !== "Windows" ? value.password : undefined,
  });
  const rootOf = (value: Machine): Field =>
    groupOf("", "", [
      textField("name", "Name", { default: suggested }),
      number("count", "Count", 1),
      number("cpus", "CPUs", usual?.cpus),
      number("memory", "Memory", usual?.memory_bytes, true),
      ...(isContainer
        ? []
        : [number("disk", "Disk", usual?.disks?.root?.size_bytes ?? spec?.virtual_size_bytes, true)]),
      choiceField(
        "network",
        "Network",
        [...networksOf(value).flatMap((one) => (one.disabled ? [] : one.value)), NO_NETWORK],
        whole(value).network,
      ),
      ...(nodes.length > 1 ? [choiceField("node", "Node", [ANY_NODE, ...nodes], ANY_NODE)] : []),
      ...(isContainer ? [] : [choiceField("os", "Operating system", ["Linux", "Windows"], "Linux")]),
      ...project.fields,
      ...(hasPassword && value.os !== "Windows" ? [textField("password", "Password", { "x-secret": true })] : []),
      ...(hasLogin ? [textField("key", "SSH public key")] : []),
      toField("autostart", { title: "Start with the node", type: "boolean", default: !!usual?.autostart }),
      ALL_SETTINGS,
    ]);
  const created = (value: Machine) => {
    const { name, count, password, key } = whole(value);
    const names = namesOf(name, count);
    for (const one of names) password ? newPasswords.set(one, password) : newPasswords.delete(one);
    remember(key?.trim());
    return names[0]!;
  };
  const missing = source.cd || tab === "Image" ? undefined : "Upload an ISO image, or paste its URL.";
  return (
    <SchemaDialog title="New VM" close={close} isFlow>
      <div
        className="new-vm"
        onFocusCapture={({ target }) => select(target)}
        onSubmitCapture={() => setSent(suggested)}
      >
        <SchemaForm
          id="new VM"
          root={rootOf({})}
          initial={{ password, key: keys[0] }}
          action={(value) => createAction(source, whole(value))}
          label="Create and start"
          hasPlan={!missing && chosen !== undefined}
          featured={{ "/key": keys.length > 1 ? keys : [] }}
          about={<Tabs all={TABS} tab={tab} set={(tab) => (tab === "Import a VM" ? importMachine() : pick({ tab }))} />}
          flow={{
            rootOf,
            fieldOf,
            other: { label: "Create only", fields: { start: false } },
            above: <ImagePicker cards={cards} chosen={chosen} choose={(name) => pick({ tab, name })} adding={adding} />,
            not: () =>
              adding.step
                ? "The image is not ready yet."
                : chosen === undefined
                  ? (missing ?? "Loading the images.")
                  : missing,
            below: (value) => <Follower value={whole(value)} setOs={setOs} exists={!!sent} />,
            effects: (value, plan) => (
              <>
                <Effects source={source} machine={whole(value)} plan={plan} image={spec} />
                {project.quota((value as Machine).project)}
              </>
            ),
          }}
          done={(_answer, value) => {
            const name = created(value);
            last = { tab: "Image" };
            void navigate({
              to: "/systems/$name",
              params: { name },
              search: { console: source.cd ? "screen" : undefined },
            });
          }}
          failed={(error, value) => {
            // The job may have created the system before it failed.
            if (!(error instanceof ApiError)) created(value);
            return false;
          }}
          cancel={close}
        />
      </div>
    </SchemaDialog>
  );
}

/** Tells the dialog the operating system, on which the defaults depend, and links to a system that has been created. */
function Follower({ value, setOs, exists }: { value: Machine; setOs: (os?: string) => void; exists: boolean }) {
  const [name = ""] = namesOf(value.name ?? "", Math.min(Number(value.count) || 1, 2));
  const isThere = useResources("system").resources.some((one) => one.name === name);
  useLayoutEffect(() => {
    setOs(value.os);
  }, [setOs, value.os]);
  if (!exists || !isThere) return null;
  return (
    <Link to="/systems/$name" params={{ name }} className="btn">
      Open {name}
    </Link>
  );
}

interface EffectsProps {
  source: Source;
  machine: Machine & { name: string };
  plan?: Plan;
  image?: ImageSpec;
}

function Effects({ source, machine, plan, image }: EffectsProps) {
  const { name, count, network, password, key, os } = machine;
  const spec: SystemSpec | undefined = plan?.changes[0]?.after ?? undefined;
  const root = spec?.disks?.root;
  const isPhysical = useResources("network").resources.some((one) => one.name === network && !one.spec.address);
  const logins = [password && "password on the console", key && "your key over SSH"].filter(Boolean);
  return (
    <>
      {Number(count) > 1 && plan ? (
        <Effect icon={IconServer2} title={`${listed(namesOf(name, count))} start`} />
      ) : (
        <Effect icon={IconServer2} title={spec?.node ? `${name} starts on ${spec.node}` : `${name} starts`} />
      )}
      <Effect
        icon={IconDatabase}
        title={
          source.image
            ? `${image?.format === "oci" ? "Container" : "Disk"} from ${source.image}`
            : `An empty disk${source.cd ? `, and ${source.cd} in the CD drive` : ""}`
        }
      >
        {root?.size_bytes
          ? `${size(root.size_bytes)} in pool ${root.pool}`
          : source.image && !image && "it is downloaded first"}
      </Effect>
      {network !== NO_NETWORK && (
        <Effect icon={IconWorld} title={isPhysical ? "Your router assigns the address" : `An address on ${network}`} />
      )}
      {logins.length > 0 && (
        <Effect icon={IconKey} title={`Sign in as ${image?.template?.login ?? "the default user of the image"}`}>
          {logins.join(", ")}
        </Effect>
      )}
      {os === "Windows" && (
        <Effect icon={IconShield} title="Secure Boot and TPM 2.0">
          its disk and network card need no additional drivers
        </Effect>
      )}
      {[...(plan?.warnings ?? []), ...(plan?.changes[0]?.warnings ?? [])].map((one) => (
        <Effect key={one} title={upper(one)} />
      ))}
    </>
  );
}
