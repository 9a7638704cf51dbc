//! The forms that add or change a disk, a share, a device or an interface of a system.

import { NativeSelect, TextInput } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { useState } from "react";
import type { Action } from "../../api/action";
import { adapt, change } from "../../api/actions";
import { useVolumes } from "../../api/live";
import { named, nodeOf, type Resource, statusOf } from "../../api/resource";
import { useResources } from "../../api/resources";
import { ActionButton, useObstacle } from "../../components/ActionButton";
import { Checkbox } from "../../components/basics";
import { free, offered, preferred } from "../../forms/choices";
import { Form } from "../../forms/FormDialog";
import { readSize, size } from "../../lib/format";
import { isOff } from "../../lib/states";
import { diskQuestion, newNic, nicQuestion } from "./hardwareChanges";

export function DiskChange({ system, name, close }: FormProps & { name: string }) {
  const { pool, volume, size_bytes: bytes, bus } = system.spec.disks?.[name] ?? {};
  const written = useVolumes(nodeOf(system)).find((one) => one.name === `${pool}/${volume}`)?.status.size_bytes;
  const pools = offered(useResources("pool").resources, nodeOf(system));
  return (
    <>
      {bus === "sata" && !isOff(system) && (
        <div className="row">
          <span className="s2 grow">Virtio is faster than SATA.</span>
          <ActionButton action={adapt(system.name)} look="s" />
        </div>
      )}
      <Form question={diskQuestion(system, name, Math.max(bytes ?? 0, written ?? 0), pools)} close={close} isInline />
    </>
  );
}

export function NicChange({ system, name, close }: FormProps & { name: string }) {
  const networks = useResources("network").resources;
  const firewalls = useResources("firewall").resources;
  return (
    <Form
      question={nicQuestion(
        system,
        name,
        offered(networks, nodeOf(system)),
        firewalls.map((firewall) => firewall.name),
      )}
      close={close}
      isInline
    />
  );
}

export interface FormProps {
  system: Resource<"system">;
  close: () => void;
}

export function Save({ system, close, action, fault }: FormProps & { action: Action; fault: string | undefined }) {
  const obstacle = useObstacle()(action);
  return (
    <>
      <div className="row">
        <ActionButton action={action} look="pri" not={fault} done={close} />
        <button type="button" className="btn quiet" onClick={close}>
          Cancel
        </button>
      </div>
      {obstacle && <p className="s2 small">{obstacle}</p>}
      {!obstacle && !!statusOf(system).pid && (
        <p className="s2 small">Changes that the running guest cannot take apply with its next restart.</p>
      )}
    </>
  );
}

export function Disk({ system, close }: FormProps) {
  const allPools = useResources("pool").resources;
  const systems = useResources("system").resources;
  const own = named(system.spec.disks);
  const disks = own.map((disk) => disk.name);
  const pools = offered(allPools, nodeOf(system));
  const [chosenPool, setPool] = useState<string>();
  const pool = chosenPool ?? preferred(pools, own[0]?.pool);
  const used = new Set(systems.flatMap((one) => named(one.spec.disks).map((disk) => `${disk.pool}/${disk.volume}`)));
  const volumes = useVolumes(nodeOf(system)).filter((one) => !used.has(one.name));
  // The volume of a detached disk keeps its name: `web-data` was the disk `data` of `web`.
  const diskOf = (volume: string): string =>
    volume.startsWith(`${system.name}-`) ? volume.slice(system.name.length + 1) : volume;
  const detached = volumes.map(({ status }) => diskOf(status.volume));
  const [chosenVolume, setVolume] = useState("");
  const volume = volumes.find((one) => one.name === chosenVolume)?.status;
  const [typed, setName] = useState<string>();
  const name = typed ?? (volume ? free(diskOf(volume.volume), disks) : free("data", [...disks, ...detached]));
  const [text, setText] = useState("20 GiB");
  const bytes = readSize(text);
  const isContainer = system.spec.type === "container";
  const [mount, setMount] = useState("");
  const nowhere =
    isContainer && !mount.startsWith("/")
      ? "Enter the path in the container, like /var/lib/data; / for everything that it writes."
      : undefined;
  const fault = !name
    ? "Enter a name."
    : disks.includes(name)
      ? `Disk ${name} exists already.`
      : volume || bytes
        ? volume || pool
          ? nowhere
          : "No pool on this node works."
        : "Enter a size like 20 GiB.";
  const disk = volume ? { pool: volume.pool, volume: volume.volume } : { size_bytes: bytes, pool };
  return (
    <>
      {volumes.length > 0 && (
        <NativeSelect
          label="Volume"
          value={chosenVolume}
          onChange={(event) => setVolume(event.target.value)}
          data={[
            { value: "", label: "New volume" },
            ...volumes.map((one) => ({ value: one.name, label: `${one.name}, ${size(one.status.size_bytes)}` })),
          ]}
        />
      )}
      <div className="pair">
        <TextInput
          label="Name"
          value={name}
          onChange={(event) => setName(event.target.value)}
          autoComplete="off"
          spellCheck={false}
        />
        {!volume && <TextInput label="Size" value={text} onChange={(event) => setText(event.target.value)} />}
        {!volume && pools.length > 1 && (
          <NativeSelect label="Pool" value={pool} onChange={(event) => setPool(event.target.value)} data={pools} />
        )}
      </div>
      {isContainer && (
        <TextInput
          label="Mount path"
          placeholder="/var/lib/data"
          value={mount}
          onChange={(event) => setMount(event.target.value)}
          autoComplete="off"
          spellCheck={false}
        />
      )}
      <Save
        system={system}
        close={close}
        action={change(system, { disks: { [name]: { ...disk, mount: mount || undefined } } })}
        fault={fault}
      />
      {nowhere && <p className="s2 small">{nowhere}</p>}
    </>
  );
}

/** A directory that several systems use at the same time. */
export function Share({ system, close }: FormProps) {
  // Shares that are being added stay selected until the change is saved.
  const [before] = useState(system.spec.shares ?? {});
  const shares = offered(
    useResources("share").resources.filter((share) => !before[share.name]),
    nodeOf(system),
  );
  const [picked, setPicked] = useState("");
  const [fixed, setFixed] = useState(false);
  const name = picked || preferred(shares);
  if (!name)
    return (
      <>
        <p>{nodeOf(system)} has no other share.</p>
        <div className="row">
          <Link to="/storage" className="btn">
            Create share
          </Link>
          <button type="button" className="btn quiet" onClick={close}>
            Cancel
          </button>
        </div>
      </>
    );
  return (
    <>
      <NativeSelect label="Share" value={name} onChange={(event) => setPicked(event.target.value)} data={shares} />
      <label className="row">
        <Checkbox checked={fixed} change={() => setFixed(!fixed)} /> Read-only
      </label>
      <Save
        system={system}
        close={close}
        action={change(system, { shares: { [name]: { read_only: fixed || undefined } } })}
        fault={undefined}
      />
    </>
  );
}

/** A PCI or USB device of the host. */
export function Device({ system, close }: FormProps) {
  const [taken] = useState(Object.keys(system.spec.devices ?? {}));
  const mappings = offered(useResources("mapping").resources, nodeOf(system));
  const [picked, setPicked] = useState("");
  const mapping = picked || preferred(mappings);
  if (!mapping)
    return (
      <>
        <p>{nodeOf(system)} has no PCI or USB device in a mapping.</p>
        <div className="row">
          <Link to="/nodes/$name" params={{ name: nodeOf(system) }} className="btn">
            Show devices
          </Link>
          <button type="button" className="btn quiet" onClick={close}>
            Cancel
          </button>
        </div>
      </>
    );
  const name = free(mapping, taken);
  return (
    <>
      <NativeSelect
        label="Mapping"
        description="A PCI device needs a restart. A system with devices can only be moved while it is off."
        value={mapping}
        onChange={(event) => setPicked(event.target.value)}
        data={mappings}
      />
      <Save
        system={system}
        close={close}
        action={change(system, { devices: { [name]: { mapping: name === mapping ? undefined : mapping } } })}
        fault={undefined}
      />
    </>
  );
}

/** Images of CDs, from which systems are installed. */
export function Disc({ system, close }: FormProps) {
  const images = useResources("image").resources;
  const discs = images.filter((image) => image.spec.format === "iso").map((image) => image.name);
  const [picked, setPicked] = useState("");
  const disc = picked || discs[0] || "";
  return (
    <>
      <NativeSelect label="Image" value={disc} onChange={(event) => setPicked(event.target.value)} data={discs} />
      <Save
        system={system}
        close={close}
        action={change(system, { vm: { cd: [disc, ...(system.spec.vm?.cd ?? []).slice(1)] } })}
        fault={
          !disc
            ? "There is no ISO image. Import one under Storage."
            : system.spec.vm?.cd?.includes(disc)
              ? "This CD is in the drive already."
              : undefined
        }
      />
    </>
  );
}

export function Nic({ system, close }: FormProps) {
  const allNetworks = useResources("network").resources;
  const allFirewalls = useResources("firewall").resources;
  const networks = offered(allNetworks, nodeOf(system));
  const firewalls = allFirewalls.map((firewall) => firewall.name);
  const [picked, setNetwork] = useState("");
  const network = picked || preferred(networks);
  const [firewall, setFirewall] = useState("");
  const [wantsVhost, setVhost] = useState(false);
  const canVhost =
    !firewall &&
    system.spec.type !== "container" &&
    allNetworks.find((one) => one.name === network)?.spec.uplink?.match(/^(ovs|vpp):/);
  const patch = {
    nics: newNic(
      system,
      network,
      canVhost && wantsVhost ? { model: "vhost_user", trusted: true } : { firewall: firewall || undefined },
    ),
  };
  return (
    <>
      <div className="pair">
        <NativeSelect
          label="Network"
          value={network}
          onChange={(event) => setNetwork(event.target.value)}
          data={networks}
        />
        <NativeSelect
          label="Firewall"
          value={firewall}
          onChange={(event) => setFirewall(event.target.value)}
          data={[{ value: "", label: "none" }, ...firewalls]}
        />
      </div>
      {canVhost && (
        <label className="row">
          <Checkbox checked={wantsVhost} change={() => setVhost(!wantsVhost)} /> vhost-user: needs DPDK and a restart;
          the guest can use any address
        </label>
      )}
      <Save
        system={system}
        close={close}
        action={change(system, patch)}
        fault={network ? undefined : `No network on ${nodeOf(system)} works.`}
      />
    </>
  );
}
