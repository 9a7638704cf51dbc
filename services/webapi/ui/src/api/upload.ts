//! Uploads of files, which go beside the one connection, because that carries text. Files are sent in parts: an upload that was interrupted
//! continues with the part that did not arrive, also after signing in again.

import { connection } from "./connection";
import { PAGE, pageSecret } from "./pageSecret";
import { ApiError, statusOf } from "./problem";
import { type ApiRequest, type Params, post } from "./request";
import { splitVolume } from "./resource";
import type { Accepted, ErrorBody, UploadProgress } from "./schema";

export const PART_BYTES = 1 << 20;
/** Between two attempts to send a part. */
const PAUSE_MS = [1_000, 2_000, 5_000];
/** An upload that makes no progress for so long is given up. */
const PATIENCE_MS = 30 * 60_000;
/** A request that makes no progress for so long is sent again: a connection that was cut looks open for a quarter of an hour. */
const STALL_MS = 30_000;
/** The node forgets an import that nothing arrives for. So often the upload starts over by itself. */
const RESTARTS_MAX = 5;

export interface Progress {
  sent: number;
  /** The connection is interrupted, and the upload continues when it is back. */
  isWaiting?: boolean;
}
type Tell = (progress: Progress) => void;

/** No answer: the connection was lost, or the request was cancelled. */
class Interrupted extends Error {}

interface PartResponse {
  status: number;
  body: unknown;
}

/** Sends a part of a file. */
const postPart = (path: string, body: Blob, signal: AbortSignal | undefined): Promise<PartResponse> =>
  new Promise((done, failed) => {
    const request = new XMLHttpRequest();
    let timer: number | undefined;
    const moved = () => {
      clearTimeout(timer);
      timer = window.setTimeout(() => request.abort(), STALL_MS);
    };
    const end = (act: () => void) => () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
      act();
    };
    const abort = () => request.abort();
    signal?.addEventListener("abort", abort);
    request.open("POST", path);
    request.setRequestHeader(PAGE, pageSecret());
    request.responseType = "json";
    request.upload.onprogress = moved;
    request.onerror = request.onabort = end(() =>
      failed(new Interrupted("The connection was lost during the upload.")),
    );
    request.onload = end(() => done({ status: request.status, body: request.response }));
    moved();
    request.send(body);
  });

/** A proxy answers in its own words, and not as JSON. */
const TOO_LARGE =
  "A proxy in front of the server refuses requests of this size. Raise its limit for request bodies (client_max_body_size in nginx).";
const refusal = ({ status, body }: PartResponse): ApiError =>
  new ApiError({
    title: status === 413 ? TOO_LARGE : `The server answered ${status}.`,
    ...(body as Partial<ErrorBody> | null),
    status,
  });

/** Waits until the page is connected to its server again; somebody may have to sign in first. */
function connected(signal: AbortSignal | undefined): Promise<void> {
  return new Promise((done) => {
    const look = () => {
      if (connection.state !== "open" && !signal?.aborted) return;
      leave();
      signal?.removeEventListener("abort", look);
      done();
    };
    const leave = connection.subscribe(look);
    signal?.addEventListener("abort", look);
    look();
  });
}

/** Sends a part until the server answers something that a repetition does not change. `limitedMax`: attempts while a limit is reached. */
async function insist(
  path: string,
  part: Blob,
  signal: AbortSignal | undefined,
  waiting: () => void,
  limitedMax = Infinity,
): Promise<PartResponse> {
  const begun = Date.now();
  for (let attempt = 0, limited = 0; ; attempt += 1) {
    signal?.throwIfAborted();
    const answer = await postPart(path, part, signal).catch((error) => error as Interrupted);
    signal?.throwIfAborted();
    const isFinal = !(answer instanceof Error) && answer.status < 500 && ![401, 408, 429].includes(answer.status);
    if (isFinal) return answer;
    if (!(answer instanceof Error) && answer.status === 429 && ++limited >= limitedMax) return answer;
    if (Date.now() - begun > PATIENCE_MS) throw answer instanceof Error ? answer : refusal(answer);
    waiting();
    await new Promise((done) => setTimeout(done, PAUSE_MS[attempt] ?? PAUSE_MS.at(-1)));
    await connected(signal);
  }
}

/** Reads a part before it is sent, so that a file that was changed or removed is not taken for a lost connection. */
const readPart = (file: File, offset: number): Promise<ArrayBuffer> =>
  file
    .slice(offset, offset + PART_BYTES)
    .arrayBuffer()
    .catch(() => {
      throw new Error(`${file.name} was changed or removed during the upload. Choose it again.`);
    });

type PartParams = Pick<Params<"/v1/nodes/{node}/images/{name}/parts", "post">, "file_bytes" | "offset" | "job">;

/** Sends a file in parts; answers the job that makes something of it. */
async function send(
  node: string,
  partOf: (params: PartParams) => ApiRequest,
  file: File,
  tell: Tell,
  signal?: AbortSignal,
): Promise<Accepted> {
  let job: Accepted | undefined;
  let restarts = 0;
  signal?.addEventListener("abort", () => {
    if (job?.job)
      void connection
        .call("POST", post("/v1/nodes/{node}/jobs/{uid}/cancel", { node, uid: job.job }).path)
        .catch(() => {});
  });
  for (let offset = 0; offset < file.size;) {
    const bytes = await readPart(file, offset);
    const { path } = partOf({ file_bytes: file.size, offset, job: job?.job ?? undefined });
    const answer = await insist(path, new Blob([bytes]), signal, () => tell({ sent: offset, isWaiting: true }));
    if (answer.status === 409 && offset > 0 && restarts < RESTARTS_MAX) {
      restarts += 1;
      [offset, job] = [0, undefined];
    } else if (answer.status >= 400) throw refusal(answer);
    else {
      job = answer.body as Accepted;
      offset += bytes.byteLength;
    }
    tell({ sent: offset });
  }
  if (!job) throw new Error(`${file.name} is empty.`);
  return job;
}

/** Sends the file of a new image to a node; answers the job that imports it. */
export const sendImage = (
  node: string,
  name: string,
  file: File,
  tell: Tell,
  signal?: AbortSignal,
): Promise<Accepted> =>
  send(node, (part) => post("/v1/nodes/{node}/images/{name}/parts", { node, name, ...part }), file, tell, signal);

/** Sends the file of a new volume to a node; answers the job that creates it. `name`: with its pool. */
export const sendVolume = (
  node: string,
  name: string,
  file: File,
  tell: Tell,
  signal?: AbortSignal,
): Promise<Accepted> =>
  send(
    node,
    (part) => post("/v1/nodes/{node}/volumes/{pool}/{volume}/parts", { node, ...splitVolume(name), ...part }),
    file,
    tell,
    signal,
  );

/** The status 429 means a busy server, which passes, or a node without room for the file, which the user has to be told. */
const LIMITED_MAX = 3;

/** Sends a part of a virtual machine's file, and returns the number of bytes that the node has. */
async function sendImportPart(
  node: string,
  upload: string,
  file: File,
  offset: number,
  waiting: () => void,
  signal?: AbortSignal,
): Promise<number> {
  const { path } = post("/v1/nodes/{node}/imports/{upload}/parts", { node, upload, offset, file_bytes: file.size });
  const answer = await insist(path, new Blob([await readPart(file, offset)]), signal, waiting, LIMITED_MAX);
  if (answer.status >= 400) throw refusal(answer);
  const received = (answer.body as UploadProgress | null)?.received_bytes;
  if (!received) throw new Error(`${node} did not confirm the upload.`);
  return received;
}

/** Sends the first part of a virtual machine's file, which is enough for a plan. Returns the number of bytes that the node has. */
export const beginImport = (
  node: string,
  upload: string,
  file: File,
  waiting: () => void,
  signal?: AbortSignal,
): Promise<number> => sendImportPart(node, upload, file, 0, waiting, signal);

/** Sends the parts of a virtual machine's file that the node does not have. The answer to the first part tells where to continue. */
export async function sendImport(
  node: string,
  upload: string,
  file: File,
  tell: Tell,
  signal?: AbortSignal,
): Promise<void> {
  for (let offset = 0, restarts = 0; offset < file.size; tell({ sent: offset })) {
    const sent = offset;
    offset = await sendImportPart(node, upload, file, sent, () => tell({ sent, isWaiting: true }), signal).catch(
      (error) => {
        // The node has lost the upload, or the end of it.
        if (sent > 0 && [404, 409].includes(statusOf(error)) && ++restarts <= RESTARTS_MAX) return 0;
        throw error;
      },
    );
  }
}

/** The URL of a volume as a file. `name`: with its pool. */
export const volumeFile = (node: string, name: string): string =>
  `/v1/nodes/${encodeURIComponent(node)}/volumes/${name}/file`;
