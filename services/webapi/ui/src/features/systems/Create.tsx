//! The dialog that creates a system: the form at the left, a summary and the equivalent command at the right.

import { NativeSelect, SegmentedControl, TextInput } from "@mantine/core";
import {
  IconCloudDownload,
  IconDatabase,
  IconDisc,
  IconFileOff,
  IconPackage,
  IconServer2,
  IconShield,
  IconWorld,
} from "@tabler/icons-react";
import { Link, useNavigate } from "@tanstack/react-router";
import { useEffect, useLayoutEffect, useRef, useState } from "react";
import type { Action } from "../../api/action";
import { useApi } from "../../api/client";
import { useServers } from "../../api/live";
import { useResources } from "../../api/resources";
import { fullName, shortName } from "../../api/rights";
import { ActionButton, useRun } from "../../components/ActionButton";
import { Cmd } from "../../components/Cmd";
import { Dialog } from "../../components/Dialog";
import { FIRMWARES, OPERATING_SYSTEMS, offered, preferred } from "../../forms/choices";
import { Lines } from "../../forms/FormDialog";
import { nameFault, readSize, size, some } from "../../lib/format";
import { useIsPhone } from "../../lib/hooks";
import { readVariables } from "../../lib/spec";
import { memberStyle } from "../../lib/states";
import { Cards, GIB, Plan, SIZES } from "./CreateParts";
import { type Choice, createAction, nextName, useDefaults } from "./createAction";
import { generatePassword, newPasswords } from "./NewPassword";

/** The value of the card for the catalogue. No image can have this name. */
const CATALOGUE = " ";

/** A smaller image is an appliance without cloud-init, as in `acpctl`. */
const CLOUD_IMAGE_MIN = GIB / 8;

/** Where the browser keeps the key that was given last. */
const KEY = "acp.key";

export function Create({ close }: { close: () => void }) {
  const systems = useResources("system").resources;
  const allPools = useResources("pool").resources;
  const allNetworks = useResources("network").resources;
  const { resources: allImages, ready } = useResources("image");
  const allFirewalls = useResources("firewall").resources;
  const members = useServers();
  const navigate = useNavigate();
  const nodes = members.filter((one) => memberStyle(one).glyph === "runs");

  const [own, setName] = useState<string>();
  const [sent, setSent] = useState<string>();
  const suggestion = nextName(systems.map((one) => ({ name: shortName(one.name) })));
  const typed = own ?? suggestion;
  const name = fullName(typed);
  const nameField = useRef<HTMLInputElement>(null);
  // The suggestion changes when systems arrive, which clears the selection: the next keystroke would be appended to it.
  // biome-ignore lint/correctness/useExhaustiveDependencies: each new suggested name is selected, so that typing replaces it
  useLayoutEffect(() => {
    if (own === undefined && document.activeElement === nameField.current) nameField.current?.select();
  }, [own, name]);
  // Without one the cluster chooses it.
  const [node, setNode] = useState("");
  const [pools, networks] = [offered(allPools, node), offered(allNetworks, node)];
  // A node copies an image that it lacks from another node.
  const images = allImages.map((one) => one.name);
  const catalogue = (useApi("/v1/catalogue", {}, { refetchInterval: 60_000 }).data?.items ?? []).filter(
    (one) => !images.includes(one.name),
  );
  const suggested = (catalogue.findLast((one) => /^debian-\d+$/.test(one.name)) ?? catalogue[0])?.name;
  const [image, setImage] = useState<string>();
  const [search, setSearch] = useState("");
  const [picked, setSize] = useState<string>();
  const [cpus, setCpus] = useState("2");
  const [memory, setMemory] = useState("2 GiB");
  const [disk, setDisk] = useState("");
  const [pool, setPool] = useState("");
  const [network, setNetwork] = useState<string>();
  const [floating, setFloating] = useState(false);
  const [firmware, setFirmware] = useState("");
  const [os, setOs] = useState("linux");
  const [firewall, setFirewall] = useState("");
  const [key, setKey] = useState(() => localStorage.getItem(KEY) ?? "");
  const [password, setPassword] = useState(generatePassword);
  const [variables, setVariables] = useState("");
  const env = readVariables(variables);
  const firewalls = allFirewalls.map((one) => one.name);

  const specOf = (name: string) => allImages.find((one) => one.name === name)?.spec;
  const isDisc = (name: string) => specOf(name)?.format === "iso";
  const chosenImage =
    image ??
    images.find((one) => !isDisc(one) && specOf(one)?.format !== "oci") ??
    images.find((one) => !isDisc(one)) ??
    (ready ? suggested : undefined) ??
    "";
  const find = (text: string) => {
    const matches = (one: string) => one.includes(text.trim().toLowerCase());
    setSearch(text);
    if (!matches(chosenImage)) setImage([...images, ...catalogue.map((one) => one.name)].find(matches) ?? chosenImage);
  };
  const cd = isDisc(chosenImage) ? chosenImage : "";
  const from = cd ? "" : chosenImage;
  const isRemote = catalogue.some((one) => one.name === from);
  const isContainer = specOf(from)?.format === "oci";
  const isWindows = os === "windows" && !isContainer;
  const hasPassword = !isContainer && !isWindows && (isRemote || (specOf(from)?.size_bytes ?? 0) >= CLOUD_IMAGE_MIN);
  const defaults = useDefaults(fullName(suggestion), isRemote ? "" : chosenImage, isWindows);
  const wanted = picked ?? "default";
  const chosen = wanted === "default" && !chosenImage ? (isWindows ? "M" : "S") : wanted;
  const fixed =
    chosen === "default" ? { cpus: undefined, memory: undefined } : SIZES.find((one) => one.name === chosen);
  const choice: Choice = {
    name,
    node,
    image: from,
    cd,
    key: from ? key.trim() : "",
    password: hasPassword ? password : "",
    cpus: fixed ? fixed.cpus : Number(cpus),
    memory: fixed ? fixed.memory : (readSize(memory) ?? 0),
    disk,
    pool: pool || (from ? "" : preferred(pools)),
    network: network ?? preferred(networks, fullName("default")),
    floating,
    firmware,
    isWindows,
    firewall,
    isContainer,
    env: typeof env === "string" ? {} : env,
  };
  const open = () => void navigate({ to: "/systems/$name", params: { name: sent ?? name } });
  const running = useRun(open);
  const submit = {
    ...running,
    // The suggested name changes as soon as the system appears in the list, which may be before the answer arrives.
    run: (action: Action) => {
      localStorage.setItem(KEY, key);
      setName(typed);
      setSent(name);
      if (choice.password) newPasswords.set(name, choice.password);
      else newPasswords.delete(name);
      return running.run(action);
    },
  };
  const isCreated = name === sent && systems.some((one) => one.name === sent);
  const faults = {
    name: name ? nameFault(name, isCreated ? [] : systems) : undefined,
    size: fixed
      ? undefined
      : !(Number(cpus) >= 1)
        ? "Enter at least one CPU."
        : (choice.memory ?? 0) < 32 * 1024 ** 2
          ? "Enter a size like 512 MiB, at least 32 MiB."
          : undefined,
    disk:
      disk && readSize(disk) === undefined
        ? "Enter a size like 20 GiB."
        : !chosenImage && !disk
          ? "Enter the size of the empty disk."
          : undefined,
  };
  const badKey =
    choice.key && !/\sAAAA/.test(choice.key) ? "Paste the content of a file like ~/.ssh/id_ed25519.pub." : undefined;
  const fault = !name
    ? "Enter a name."
    : (faults.name ??
      faults.size ??
      faults.disk ??
      badKey ??
      (isContainer && typeof env === "string" ? env : undefined) ??
      (nodes.length ? undefined : "No node is online."));
  const action = createAction(choice);

  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.ctrlKey && event.key === "Enter" && !fault && !submit.busy && !isCreated) void submit.run(action);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });
  const diskSize = defaults?.disks?.root?.size_bytes ?? specOf(from)?.virtual_size_bytes;
  const osField = (
    <NativeSelect
      key="os"
      label="Operating system"
      value={os}
      onChange={(event) => setOs(event.target.value)}
      data={OPERATING_SYSTEMS}
    />
  );
  const more = [
    !!from && !isContainer && osField,
    nodes.length > 1 && (
      <NativeSelect
        key="node"
        label="Node"
        value={node}
        onChange={(event) => setNode(event.target.value)}
        data={[{ value: "", label: "automatic" }, ...nodes.map((one) => one.name)]}
      />
    ),
    !isContainer && (
      <NativeSelect
        key="pool"
        label="Pool"
        value={choice.pool}
        onChange={(event) => setPool(event.target.value)}
        data={[...(from ? [{ value: "", label: "as the image" }] : []), ...pools]}
      />
    ),
    !isContainer && (
      <NativeSelect
        key="firmware"
        label="Firmware"
        value={firmware}
        onChange={(event) => setFirmware(event.target.value)}
        data={[{ value: "", label: "as the image requires" }, ...FIRMWARES]}
      />
    ),
    firewalls.length > 0 && (
      <NativeSelect
        key="firewall"
        label="Firewall"
        value={firewall}
        onChange={(event) => setFirewall(event.target.value)}
        data={[{ value: "", label: "none" }, ...firewalls]}
      />
    ),
  ];

  return (
    <Dialog
      onClose={close}
      withCloseButton={false}
      size={984}
      padding={0}
      yOffset="8vh"
      fullScreen={useIsPhone()}
      attributes={{ content: { "aria-label": "New VM" } }}
      transitionProps={{ duration: 120 }}
    >
      <div className="create">
        <div className="create-form">
          <div className="row">
            <h1 className="say grow">New VM</h1>
            <Link to="/systems" search={{ import: "yes" }} className="btn quiet">
              Import file
            </Link>
          </div>
          <TextInput
            ref={nameField}
            data-autofocus
            autoFocus
            label="Name"
            value={typed}
            description={name === typed ? undefined : `Full name: ${name}`}
            onChange={(event) => setName(event.target.value)}
            error={faults.name}
            spellCheck={false}
            autoComplete="off"
          />
          {images.length + catalogue.length > 1 && (
            <TextInput
              type="search"
              label="Search images"
              value={search}
              onChange={(event) => find(event.target.value)}
              spellCheck={false}
              autoComplete="off"
            />
          )}
          <Cards
            label="Image"
            value={isRemote ? CATALOGUE : chosenImage}
            change={(value) => setImage(value === CATALOGUE ? suggested : value)}
            cards={[
              ...images
                .filter((one) => one === chosenImage || one.includes(search.trim().toLowerCase()))
                .map((value) => {
                  const isOci = specOf(value)?.format === "oci";
                  const Icon = isOci ? IconPackage : IconDisc;
                  const line = isDisc(value)
                    ? "installation CD"
                    : isOci
                      ? "container"
                      : size(specOf(value)?.virtual_size_bytes);
                  return { value, title: value, lines: [line], icon: <Icon size={18} stroke={1.75} /> };
                }),
              ...(suggested
                ? [
                    {
                      value: CATALOGUE,
                      title: "Catalogue",
                      lines: ["download"],
                      icon: <IconCloudDownload size={18} stroke={1.75} />,
                    },
                  ]
                : []),
              { value: "", title: "Empty disk", lines: ["no image"], icon: <IconFileOff size={18} stroke={1.75} /> },
            ]}
          />
          {isRemote && (
            <NativeSelect
              label="Image to download"
              value={from}
              onChange={(event) => setImage(event.target.value)}
              data={catalogue.map((one) => ({ value: one.name, label: one.description }))}
            />
          )}
          {!from && osField}
          <Cards
            label="Size"
            value={chosen}
            change={setSize}
            cards={[
              ...(chosenImage
                ? [
                    {
                      value: "default",
                      title: "Default",
                      lines: defaults?.cpus ? [some(defaults.cpus, "CPU"), size(defaults.memory_bytes)] : [],
                    },
                  ]
                : []),
              ...SIZES.map((one) => ({
                value: one.name,
                title: one.name,
                lines: [some(one.cpus, "CPU"), size(one.memory)],
              })),
              { value: "own", title: "Custom", lines: [] },
            ]}
          />
          {!fixed && (
            <div className="pair">
              <TextInput
                label="CPUs"
                inputMode="numeric"
                value={cpus}
                onChange={(event) => setCpus(event.target.value)}
              />
              <TextInput
                label="Memory"
                value={memory}
                onChange={(event) => setMemory(event.target.value)}
                error={faults.size}
              />
            </div>
          )}
          <div className="pair">
            {!isContainer && (
              <TextInput
                label="Disk"
                placeholder={diskSize ? `${size(diskSize)} (default)` : chosenImage ? "default" : "20 GiB"}
                value={disk}
                onChange={(event) => setDisk(event.target.value)}
                error={disk ? faults.disk : undefined}
              />
            )}
            <NativeSelect
              label="Network"
              value={choice.network}
              onChange={(event) => setNetwork(event.target.value)}
              data={[...networks, { value: "", label: "none" }]}
            />
          </div>
          {from && !isContainer && (
            <TextInput
              label="SSH public key"
              placeholder="ssh-ed25519 AAAA…"
              value={key}
              onChange={(event) => setKey(event.target.value)}
              error={badKey}
              spellCheck={false}
              autoComplete="off"
            />
          )}
          {hasPassword && (
            <TextInput
              type="password"
              label="Password"
              description="Generated. It is shown beside the console."
              value={password}
              onChange={(event) => setPassword(event.target.value)}
              autoComplete="new-password"
            />
          )}
          {isContainer && (
            <Lines label="Environment variables" hint="NAME=VALUE" value={variables} set={setVariables} />
          )}
          {nodes.length > 1 && !isContainer && (
            <div>
              <div className="label">If the node fails</div>
              <SegmentedControl
                value={floating ? "floats" : "stays"}
                onChange={(value) => setFloating(value === "floats")}
                data={[
                  { value: "stays", label: "Wait for the node" },
                  { value: "floats", label: "Start on another node" },
                ]}
              />
            </div>
          )}
          {more.some(Boolean) && (
            <details>
              <summary>More: {isContainer ? "node, firewall" : "node, pool, firmware, firewall"}</summary>
              <div className="pair">{more}</div>
            </details>
          )}
        </div>
        <div className="create-plan">
          <h2 className="box-title">Summary</h2>
          <ul>
            <Plan
              icon={IconServer2}
              what={
                <>
                  Runs on <b>{node || (nodes.length > 1 ? "the best node" : nodes[0]?.name)}</b>
                </>
              }
              why={node || nodes.length < 2 ? "" : "with enough free memory and all pools and networks"}
            />
            <Plan
              icon={IconDatabase}
              what={
                isContainer ? (
                  <>
                    Container from <b>{from}</b>
                  </>
                ) : from ? (
                  <>
                    Disk from <b>{from}</b>
                  </>
                ) : cd ? (
                  <>
                    An empty disk, and <b>{cd}</b> in the CD drive
                  </>
                ) : (
                  "An empty disk"
                )
              }
              why={
                isContainer ? "shares the kernel of its node" : from ? "uses space only for data that is written" : disk
              }
            />
            {choice.isWindows && (
              <Plan
                icon={IconShield}
                what={firmware === "bios" ? "Windows with BIOS" : "Windows with Secure Boot and TPM 2.0"}
                why="its disk and network card need no additional drivers"
              />
            )}
            {choice.network && (
              <Plan
                icon={IconWorld}
                what={
                  <>
                    An address on <b>{choice.network}</b>
                  </>
                }
                why=""
              />
            )}
            {floating && !isContainer && (
              <Plan icon={IconShield} what="High availability" why="starts on another node if its node fails" />
            )}
          </ul>
          <div className="grow" />
          <Cmd text={action.command} />
          {isCreated && submit.refused ? (
            <div className="stack">
              <p className="refused" role="alert">
                {submit.refused}
              </p>
              <button type="button" className="btn" onClick={open}>
                Open {name}
              </button>
            </div>
          ) : isCreated ? (
            <p className="busy">Created. {submit.step}</p>
          ) : (
            <div className="row wrap create-buttons">
              <ActionButton action={action} look="pri big" not={fault} shared={submit} />
              <button type="button" className="btn quiet" onClick={close}>
                Cancel
              </button>
              <kbd className="end optional">Ctrl ↵</kbd>
            </div>
          )}
          {fault && name && !submit.busy && !isCreated && <p className="s2 small">{fault}</p>}
        </div>
      </div>
    </Dialog>
  );
}
