//! The upload of a virtual machine's file, its plan, and the job that imports it.

import { useEffect, useRef, useState } from "react";
import type { Action } from "../../api/action";
import * as actions from "../../api/actions";
import { planDetails, send } from "../../api/client";
import { inWords } from "../../api/problem";
import { planPost } from "../../api/request";
import type { ImportMachineRequest, ImportOptions, ImportPlan, Job } from "../../api/schema";
import { beginImport, PART_BYTES, type Progress, sendImport } from "../../api/upload";
import { perform } from "../../components/ActionButton";
import { type Progress as Moment, timeLeft } from "../../lib/jobs";
import { fileFault, uploadName } from "./machineImport";

/** A file whose first part is on a node. */
export interface Upload {
  file: File;
  node: string;
  name: string;
  /** Bytes that the node had after the first part. */
  received: number;
  /** The plan without options. */
  found: ImportPlan;
}
type Place = Pick<Upload, "node" | "name">;

/** More than the first part is there only after an earlier upload. */
export const isResumed = ({ received }: Upload): boolean => received > PART_BYTES;
export const fileOf = (file: Pick<File, "name" | "size">): ImportMachineRequest => ({
  file_name: file.name,
  file_bytes: file.size,
});

export const planOf = ({ node, name }: Place, file: File, options?: ImportOptions) =>
  planDetails(
    planPost("/v1/nodes/{node}/imports/{upload}/start", { node, upload: name }, { ...fileOf(file), options }),
  );
/** Errors are ignored, because the node discards idle uploads after a day. */
const discard = ({ node, name }: Place) => send(actions.discardUpload(node, name)).catch(() => {});

/** Uploads the first part of a file, and asks the node what it contains. */
export function useUpload(file: File | undefined, node: string) {
  const [state, setState] = useState<{
    file?: File;
    node?: string;
    upload?: Upload;
    refused?: string;
    isWaiting?: boolean;
  }>({});
  const place = useRef<Place>(undefined);
  // The same file may be chosen again while its upload is being discarded.
  const discarded = useRef<Promise<unknown>>(undefined);
  const forget = () => {
    if (place.current) discarded.current = discard(place.current);
    place.current = undefined;
  };
  useEffect(() => {
    if (!file || !node) return;
    const reading = new AbortController();
    const tell = (more: typeof state) => reading.signal.aborted || setState({ file, node, ...more });
    const read = async () => {
      const fault = fileFault(file);
      if (fault) throw new Error(fault);
      const [name] = await Promise.all([uploadName(file), discarded.current]);
      reading.signal.throwIfAborted();
      place.current = { node, name };
      const received = await beginImport(node, name, file, () => tell({ isWaiting: true }), reading.signal);
      // A machine without a usable name has no plan until it gets one.
      const found = await planOf({ node, name }, file).catch((error) =>
        planOf({ node, name }, file, { as: "imported" }).catch(() => Promise.reject(error)),
      );
      tell({ upload: { file, node, name, received, found } });
    };
    read().catch((error) => tell({ refused: inWords(error) }));
    return () => reading.abort();
  }, [file, node]);
  return { ...(state.file === file && state.node === node ? state : {}), forget };
}

export interface Running {
  cancel: AbortController;
  progress?: Progress;
  leftMs?: number;
  /** Present as soon as the upload is complete. */
  job?: Partial<Job>;
}

/** Uploads the rest of the file, starts the import, and follows its job. */
export function useImport() {
  const [running, setRunning] = useState<Running>();
  const [refused, setRefused] = useState("");
  const current = useRef<AbortController>(undefined);
  const isUploading = !!running && !running.job;
  // An upload ends with its dialog, and the node keeps what it has received. A job continues.
  useEffect(() => () => current.current?.abort(), []);
  useEffect(() => {
    if (!isUploading) return;
    const stay = (event: BeforeUnloadEvent) => event.preventDefault();
    addEventListener("beforeunload", stay);
    return () => removeEventListener("beforeunload", stay);
  }, [isUploading]);

  const run = async ({ node, name, file }: Upload, action: Action, done: () => void) => {
    const cancel = new AbortController();
    current.current = cancel;
    let first: Moment | undefined;
    const tell = (progress: Progress) => {
      const now = { ms: Date.now(), percent: (100 * progress.sent) / file.size };
      first = progress.isWaiting ? undefined : (first ?? now);
      setRunning({ cancel, progress, leftMs: first && timeLeft(first, now) });
    };
    setRefused("");
    setRunning({ cancel });
    try {
      await sendImport(node, name, file, tell, cancel.signal);
      setRunning({ cancel, job: {} });
      await perform(action, (job) => setRunning({ cancel, job }));
      if (!cancel.signal.aborted) done();
    } catch (error) {
      if (!cancel.signal.aborted) setRefused(inWords(error));
    }
    setRunning(undefined);
  };
  return { running, refused, run, clear: () => setRefused("") };
}
