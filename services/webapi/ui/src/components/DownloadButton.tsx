//! A button that saves the response to a request as a file. An incomplete response saves nothing.

import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { problemOf } from "../api/connection";
import { PAGE, pageSecret } from "../api/pageSecret";
import { ApiError, inWords } from "../api/problem";
import { saveFile } from "../lib/download";
import { size } from "../lib/format";

interface Props {
  path: string;
  /** With a body, the request is a POST. */
  body?: object;
  /** An archive gets the ending `.tar`. */
  name: string;
  look?: string;
  disabled?: boolean;
}

async function download({ path, body, name }: Props, tell: (bytes: number) => void): Promise<void> {
  const options = {
    method: body ? "POST" : "GET",
    headers: { [PAGE]: pageSecret() },
    body: body && JSON.stringify(body),
  };
  const answer = await fetch(path, options);
  if (!answer.ok) throw new ApiError(await problemOf(answer));
  let received = 0;
  const counter = new TransformStream<Uint8Array, Uint8Array>({
    transform(piece, out) {
      received += piece.length;
      tell(received);
      out.enqueue(piece);
    },
  });
  const content = await new Response(answer.body?.pipeThrough(counter), { headers: answer.headers })
    .blob()
    .catch(() => Promise.reject(new Error("The download was interrupted.")));
  saveFile(content.type === "application/x-tar" ? `${name}.tar` : name, content);
}

export function DownloadButton(props: Props) {
  const [received, setReceived] = useState("");
  const { mutate, isPending, error } = useMutation({
    mutationFn: (wanted: Props) => download(wanted, (bytes) => setReceived(size(bytes))),
    onSettled: () => setReceived(""),
    gcTime: 0,
    networkMode: "always",
  });
  return (
    <>
      <button
        type="button"
        className={`btn ${props.look ?? "s"}`}
        disabled={isPending || props.disabled}
        aria-busy={isPending}
        onClick={() => mutate(props)}
      >
        {!isPending ? "Download" : received ? `Received ${received}` : "Opening"}
      </button>
      {error && (
        <span className="refused wrapped" role="alert">
          {inWords(error)}
        </span>
      )}
    </>
  );
}
