//! A button that saves the response to a request as a file. An incomplete response saves nothing.

import { useMutation } from "@tanstack/react-query";
import { problemOf } from "../api/connection";
import { PAGE, pageSecret } from "../api/pageSecret";
import { ApiError, inWords } from "../api/problem";
import { saveFile } from "../lib/download";

interface Props {
  path: string;
  /** With a body, the request is a POST. */
  body?: object;
  /** An archive gets the ending `.tar`. */
  name: string;
  look?: string;
  disabled?: boolean;
}

async function download({ path, body, name }: Props): Promise<void> {
  const options = {
    method: body ? "POST" : "GET",
    headers: { [PAGE]: pageSecret() },
    body: body && JSON.stringify(body),
  };
  const answer = await fetch(path, options);
  if (!answer.ok) throw new ApiError(await problemOf(answer));
  const content = await answer.blob().catch(() => Promise.reject(new Error("The download was interrupted.")));
  saveFile(content.type === "application/x-tar" ? `${name}.tar` : name, content);
}

export function DownloadButton(props: Props) {
  const { mutate, isPending, error } = useMutation({ mutationFn: download, gcTime: 0, networkMode: "always" });
  return (
    <>
      <button
        type="button"
        className={`btn ${props.look ?? "s"}`}
        disabled={isPending || props.disabled}
        aria-busy={isPending}
        onClick={() => mutate(props)}
      >
        {isPending ? "Downloading" : "Download"}
      </button>
      {error && (
        <span className="refused wrapped" role="alert">
          {inWords(error)}
        </span>
      )}
    </>
  );
}
