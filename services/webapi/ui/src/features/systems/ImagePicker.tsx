//! The choice of an image for a new VM: own images, the catalogue, a URL, or a file of this computer.

import { TextInput } from "@mantine/core";
import { useEffect, useRef, useState } from "react";
import { useServers } from "../../api/live";
import { inWords } from "../../api/problem";
import { useResources } from "../../api/resources";
import { fullName } from "../../api/rights";
import { sendImage } from "../../api/upload";
import { followed, perform } from "../../components/ActionButton";
import { FileDrop } from "../../components/FileDrop";
import { freeName } from "../../forms/flow";
import { sizeOf, upper } from "../../lib/format";
import { memberStyle } from "../../lib/states";
import { importAction } from "../storage";

export interface Card {
  /** The image; empty: none. */
  name: string;
  title: string;
  about: string;
}

/** Whether a file contains a whole virtual machine: an OVA, or a backup of Proxmox VE, which may be compressed. */
const isMachine = async (file: File): Promise<boolean> =>
  /\.vma\./.test(file.name) || /^VMA\0|^[^\0]*\.ovf\0/.test(await file.slice(0, 101).text());

/** Makes an image of a file or a URL. `step` is set meanwhile. */
export function useNewImage(chosen: (name: string) => void, importMachine: (file: File) => void) {
  const images = useResources("image").resources;
  const node = useServers().find((one) => memberStyle(one).glyph === "runs")?.name ?? "";
  const [{ step, error }, setState] = useState<{ step?: string; error?: string }>({});
  const upload = useRef<AbortController>(undefined);
  useEffect(() => () => upload.current?.abort(), []);
  useEffect(() => {
    if (!step) return;
    const stay = (event: BeforeUnloadEvent) => event.preventDefault();
    addEventListener("beforeunload", stay);
    return () => removeEventListener("beforeunload", stay);
  }, [step]);
  const tell = (step?: string) => setState({ step: upper(step || "importing") });
  const take = async (from: File | string) => {
    if (typeof from !== "string" && (await isMachine(from))) return importMachine(from);
    const file = typeof from === "string" ? from.split(/[?#]/)[0]!.split("/").pop()! : from.name;
    const stem = file.replace(/\.(qcow2|img|raw|iso)\b.*$/i, "").replace(/[^a-z\d]+/gi, "-");
    const name = fullName(freeName(stem.slice(0, 32).replace(/^-|-$/g, "") || "image", images));
    tell("sending");
    try {
      if (typeof from === "string") await perform(importAction(node, name, from), (job) => tell(job.step));
      else {
        upload.current = new AbortController();
        const sent = ({ sent }: { sent: number }) => tell(`sent ${sizeOf(sent, from.size)}`);
        const job = await sendImage(node, name, from, sent, upload.current.signal);
        upload.current = undefined;
        await followed(job, ({ step }) => tell(step));
      }
      chosen(name);
      setState({});
    } catch (error) {
      setState({ error: inWords(error) });
    }
  };
  return { step, error, take: (from: File | string) => void take(from) };
}

interface Props {
  cards: Card[];
  chosen: string | undefined;
  choose: (name: string) => void;
  adding: ReturnType<typeof useNewImage>;
}

export function ImagePicker({ cards, chosen, choose, adding: { step, error, take } }: Props) {
  const [search, setSearch] = useState("");
  const isUrl = /^https?:\/\/./.test(search.trim());
  const matching = (text: string) =>
    cards.filter(({ name, title }) => `${name} ${title}`.toLowerCase().includes(text.trim().toLowerCase()));
  const find = (text: string) => {
    const found = matching(text);
    setSearch(text);
    if (found[0] && !found.some(({ name }) => name === chosen)) choose(found[0].name);
  };
  const shown = cards.filter((card) => card.name === chosen || matching(search).includes(card));
  return (
    <div className="stack">
      <TextInput
        type="search"
        aria-label="Search images"
        placeholder="Search images, paste a URL or drop a file"
        value={search}
        onChange={(event) => find(event.target.value)}
        onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
        spellCheck={false}
        autoComplete="off"
      />
      <fieldset className="cards" aria-label="Image">
        {shown.map(({ name, title, about }) => (
          <label key={name} data-chosen={name === chosen || undefined} title={title}>
            <input
              type="radio"
              className="hidden"
              name="image"
              checked={name === chosen}
              onChange={() => choose(name)}
            />
            <b className="ell">{title}</b>
            <span className="s2 small ell">{about}</span>
          </label>
        ))}
      </fieldset>
      {step ? (
        <p className="busy small" role="status">
          {step}
        </p>
      ) : isUrl ? (
        <button type="button" className="btn" onClick={() => take(search.trim())}>
          Download this URL
        </button>
      ) : (
        <label className="row wrap s2 small">
          Upload a file <input type="file" onChange={({ target }) => target.files?.[0] && take(target.files[0])} />
        </label>
      )}
      {error && (
        <p className="form-error" role="alert">
          {error}
        </p>
      )}
      <FileDrop title="Drop an ISO image, a disk or a virtual machine" take={step ? undefined : take} />
    </div>
  );
}
