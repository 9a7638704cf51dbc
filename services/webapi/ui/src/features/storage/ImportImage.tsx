//! Imports an image: from the catalogue, from a URL, or from a file of this computer.

import { NativeSelect, TextInput } from "@mantine/core";
import { useEffect, useState } from "react";
import { type Action, may, NO_QUORUM } from "../../api/action";
import { useApi } from "../../api/client";
import { useConnection, useNoQuorum, useServers } from "../../api/live";
import { inWords } from "../../api/problem";
import { post } from "../../api/request";
import { useResources } from "../../api/resources";
import { fullName } from "../../api/rights";
import { type Progress, sendImage } from "../../api/upload";
import { ActionButton, followed } from "../../components/ActionButton";
import { sizeOf, upper } from "../../lib/format";
import { word } from "../../lib/spec";
import { memberStyle } from "../../lib/states";

export function importAction(node: string, name: string, url: string): Action {
  return {
    label: "Import",
    command: `acpctl --node ${word(node)} image import ${word(name || "NAME")}${url && ` ${word(url)}`}`,
    ...post("/v1/nodes/{node}/images", { node }, { name, url: url || undefined }),
    scope: "write",
    isJob: true,
  };
}

const FILE = "file";

export interface Uploaded {
  file: File | undefined;
  /** Why it cannot be sent yet. */
  fault: string | undefined;
  /** Sends it; `say` tells a step that follows. */
  send: (tell: (progress: Progress) => void, signal: AbortSignal, say: (step: string) => void) => Promise<void>;
  done?: () => void;
}

export function Upload({ file, fault, send, done }: Uploaded) {
  const [step, setStep] = useState("");
  const [refused, setRefused] = useState("");
  const [upload, setUpload] = useState<AbortController>();
  const isAllowed = may(useConnection().identity?.scope, "write");
  // The browser asks before it leaves the page.
  useEffect(() => {
    if (!upload) return;
    const stay = (event: BeforeUnloadEvent) => event.preventDefault();
    addEventListener("beforeunload", stay);
    return () => removeEventListener("beforeunload", stay);
  }, [upload]);
  const run = async () => {
    const begun = new AbortController();
    setUpload(begun);
    setRefused("");
    setStep("Uploading");
    const tell = ({ sent, isWaiting }: Progress) =>
      setStep(
        isWaiting
          ? `Waiting for the connection, ${sizeOf(sent, file!.size)} sent`
          : sent < file!.size
            ? `Sent ${sizeOf(sent, file!.size)}`
            : "Checking",
      );
    try {
      await send(tell, begun.signal, setStep);
      done?.();
    } catch (error) {
      setRefused(begun.signal.aborted ? "The upload was cancelled." : inWords(error));
    }
    setUpload(undefined);
    setStep("");
  };
  const why = isAllowed ? fault : "This needs the scope write.";
  return (
    <span>
      <button type="button" className="btn pri" disabled={!!step || !!why} title={why} onClick={() => void run()}>
        {step || "Upload"}
      </button>{" "}
      {upload && (
        <button type="button" className="btn quiet" onClick={() => upload.abort()}>
          Cancel
        </button>
      )}
      {refused && (
        <span className="refused" role="alert">
          {refused}
        </span>
      )}
    </span>
  );
}

export function ImportImage({ done }: { done?: () => void }) {
  const nodes = useServers().filter((one) => memberStyle(one).glyph === "runs");
  const images = useResources("image").resources;
  const [url, setUrl] = useState("");
  const [own, setName] = useState<string>();
  const [on, setOn] = useState("");
  const node = on || nodes[0]?.name || "";
  const known =
    useApi("/v1/nodes/{node}/catalogue", { node }, { refetchInterval: 60_000, enabled: !!node }).data?.items ?? [];
  const [chosen, setPicked] = useState<string>();
  // An image of the catalogue needs no URL.
  const picked = chosen ?? known.find((one) => !images.some(({ name }) => name === one.name))?.name ?? "";
  const [file, setFile] = useState<File>();
  const isFile = picked === FILE;
  const from = isFile ? (file?.name ?? "") : url;
  const name =
    (!isFile && picked) ||
    fullName(
      own ?? (from.split(/[?#]/)[0]!.split("/").pop() ?? "").replace(/\.(qcow2|img|raw|iso)$|[:@].*$/, "").slice(0, 32),
    );
  const isThere = images.some((one) => one.name === name && one.places.some((place) => place.node === node));
  const nowhere = isFile
    ? !file && "Choose a file: a disk image (qcow2 or raw) or an ISO image."
    : !picked &&
      !/^(https?|docker):\/\/./.test(url) &&
      "Enter a URL that begins with https://, http://, or docker:// for a container image.";
  const send: Uploaded["send"] = async (tell, signal, say) => {
    const accepted = await sendImage(node, name, file!, tell, signal);
    await followed(accepted, (job) => say(upper(job.step || "importing")));
  };
  const isLost = useNoQuorum();
  const fault = isLost
    ? NO_QUORUM
    : nowhere || (!name ? "Enter a name." : isThere ? `${node} has an image ${name} already.` : undefined);
  return (
    <div className="card stack">
      <NativeSelect
        label="Image"
        value={picked}
        onChange={(event) => setPicked(event.target.value)}
        data={[
          ...known.map((one) => ({ value: one.name, label: one.description })),
          { value: "", label: "From a URL" },
          { value: FILE, label: "From a file of this computer" },
        ]}
      />
      {!picked && (
        <TextInput
          label="URL"
          placeholder="https://… or docker://nginx:1.27"
          value={url}
          onChange={(event) => setUrl(event.target.value)}
          autoComplete="off"
          spellCheck={false}
        />
      )}
      {isFile && <input type="file" aria-label="File" onChange={(event) => setFile(event.target.files?.[0])} />}
      <div className="pair">
        {(!picked || isFile) && (
          <TextInput
            label="Name"
            value={own ?? name}
            onChange={(event) => setName(event.target.value)}
            autoComplete="off"
            spellCheck={false}
          />
        )}
        {nodes.length > 1 && (
          <NativeSelect
            label="Node"
            value={node}
            onChange={(event) => setOn(event.target.value)}
            data={nodes.map((one) => one.name)}
          />
        )}
      </div>
      {isFile ? (
        <Upload file={file} fault={fault} send={send} done={done} />
      ) : (
        <ActionButton action={importAction(node, name, picked ? "" : url)} look="pri" not={fault} done={done} />
      )}
    </div>
  );
}
