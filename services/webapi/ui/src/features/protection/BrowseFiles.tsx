//! The dialog that lists and downloads the files of a backup or a snapshot.

import { Modal, TextInput } from "@mantine/core";
import { IconCornerLeftUp, IconFile, IconFolder, IconLink } from "@tabler/icons-react";
import { useState } from "react";
import { may } from "../../api/action";
import { send } from "../../api/client";
import { useConnection } from "../../api/live";
import { inWords } from "../../api/problem";
import { post } from "../../api/request";
import { Age } from "../../components/basics";
import { Cmd } from "../../components/Cmd";
import { DownloadButton } from "../../components/DownloadButton";
import { ErrorBoundary } from "../../components/ErrorBoundary";
import { Glyph } from "../../components/Glyph";
import { count, size, upper } from "../../lib/format";
import { downloadCommand, type FileSource, type GuestFile, parentOf, readListing } from "./files";

/** The longest time that the API allows. The first use on a node builds the virtual machine that reads disks. */
const LIST_MS = 600_000;
/** Files that are shown; the filter finds the others. */
const LISTED = 200;
const ICONS = { directory: IconFolder, link: IconLink, file: IconFile };

interface Listing {
  path: string;
  files: GuestFile[];
  notes: string[];
}

/** `title`: the backup or snapshot in words. */
export function BrowseFiles({ source, title, look = "" }: { source: FileSource; title: string; look?: string }) {
  const [isOpen, setOpen] = useState(false);
  const close = () => setOpen(false);
  if (!may(useConnection().identity?.scope, "write")) return null;
  return (
    <>
      <button type="button" className={`btn ${look}`} aria-haspopup="dialog" onClick={() => setOpen(true)}>
        Files
      </button>
      {isOpen && (
        <ErrorBoundary part="The dialog" isOver close={close}>
          <Modal
            opened
            onClose={close}
            title={
              <b>
                Files of {source.system}, {title}
              </b>
            }
            size={620}
            centered
          >
            <Browser source={source} />
          </Modal>
        </ErrorBoundary>
      )}
    </>
  );
}

function Browser({ source: first }: { source: FileSource }) {
  // A new backup must not change the source of an open dialog.
  const [source] = useState(first);
  const [path, setPath] = useState("/");
  const [filesystem, setFilesystem] = useState("");
  const [passphrase, setPassphrase] = useState("");
  const [listing, setListing] = useState<Listing>();
  const [chosen, setChosen] = useState<GuestFile>();
  const [since, setSince] = useState<number>();
  const [error, setError] = useState("");
  // Each listing starts a virtual machine, so going back uses the earlier answer.
  const [known] = useState(() => new Map<string, Listing>());
  const bodyOf = (path: string) => ({
    repository: "repository" in source ? source.repository : undefined,
    at: "at" in source ? source.at : undefined,
    snapshot: "snapshot" in source ? source.snapshot : undefined,
    path,
    filesystem: filesystem || undefined,
    passphrase: passphrase || undefined,
  });
  const list = async (path: string) => {
    const body = bodyOf(path);
    const listed = post("/v1/systems/{name}/files", { name: source.system, timeout_ms: LIST_MS }, body);
    const key = JSON.stringify(body);
    setPath(path);
    setChosen(undefined);
    setError("");
    setListing(known.get(key));
    if (known.has(key)) return;
    setSince(Date.now());
    try {
      const { lines, notes } = await send(listed, LIST_MS);
      known.set(key, { path, files: readListing(path, lines), notes });
      setListing(known.get(key));
    } catch (error) {
      setError(inWords(error));
    } finally {
      setSince(undefined);
    }
  };
  const file = chosen ?? listing?.files.find((one) => one.name.startsWith("/"));
  const wanted = chosen?.path ?? path;
  return (
    <div className="stack">
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          void list(path);
        }}
      >
        <div className="row files-path">
          <TextInput
            className="grow"
            data-autofocus
            label="Path in the guest"
            value={path}
            onChange={(event) => {
              setPath(event.target.value);
              setChosen(undefined);
            }}
            autoComplete="off"
            spellCheck={false}
          />
          <button type="submit" className="btn pri" disabled={!!since || !path.startsWith("/")}>
            List
          </button>
        </div>
        <details>
          <summary className="s2 small">More: file system, passphrase</summary>
          <TextInput
            label="Only this file system"
            placeholder="/dev/sdb1"
            value={filesystem}
            onChange={(event) => setFilesystem(event.target.value.trim())}
            autoComplete="off"
            spellCheck={false}
          />
          <TextInput
            label="Passphrase of encrypted disks (LUKS)"
            type="password"
            value={passphrase}
            onChange={(event) => setPassphrase(event.target.value)}
            autoComplete="off"
          />
        </details>
      </form>
      {since && (
        <p className="row s2">
          <Glyph shape="busy" /> Reading the disks for <Age since={since} />
        </p>
      )}
      {error && (
        <p className="bad small wrapped" role="alert">
          {upper(error)}
        </p>
      )}
      {!listing && !error && (
        <p className="s2 small">
          A small virtual machine reads the disks. Each listing can take 30 s or more, and the first one on a node
          several minutes. If you know the path, enter it.
        </p>
      )}
      {listing && (
        <Files
          key={listing.path}
          listing={listing}
          chosen={chosen}
          open={(path) => void list(path)}
          choose={setChosen}
        />
      )}
      <div className="row wrap">
        <DownloadButton
          path={`/v1/systems/${source.system}/files/content`}
          body={bodyOf(wanted)}
          name={wanted.split("/").findLast(Boolean) ?? source.system}
          look="pri"
          disabled={!wanted.startsWith("/")}
        />
        <span className="s2 small wrapped">
          {file ? file.path : `${wanted}; a directory is saved as a tar archive`}
        </span>
      </div>
      <Cmd text={downloadCommand(source, wanted, !file, filesystem, !!passphrase)} />
    </div>
  );
}

function Files({
  listing: { path, files, notes },
  chosen,
  open,
  choose,
}: {
  listing: Listing;
  chosen?: GuestFile;
  open: (path: string) => void;
  choose: (file?: GuestFile) => void;
}) {
  const [filter, setFilter] = useState("");
  const shown = files.filter((one) => one.name.toLowerCase().includes(filter.toLowerCase()));
  return (
    <>
      {notes.map((note) => (
        <p key={note} className="warn small wrapped">
          {upper(note)}
        </p>
      ))}
      {files.length > LISTED && (
        <TextInput
          label={`Filter ${count(files.length)} files; ${LISTED} are shown`}
          value={filter}
          onChange={(event) => setFilter(event.target.value)}
          autoComplete="off"
        />
      )}
      <ul className="lines files" aria-label={`Files in ${path}`}>
        {path !== "/" && (
          <li>
            <button type="button" className="row" onClick={() => open(parentOf(path))}>
              <IconCornerLeftUp size={15} stroke={1.75} className="icon s3" /> Parent directory
            </button>
          </li>
        )}
        {shown.slice(0, LISTED).map((file) => {
          const Icon = ICONS[file.kind];
          return (
            <li key={file.name}>
              <button
                type="button"
                className="row"
                aria-pressed={file.kind === "file" ? file === chosen : undefined}
                onClick={() => (file.kind === "file" ? choose(file === chosen ? undefined : file) : open(file.path))}
              >
                <Icon size={15} stroke={1.75} className="icon s3" />
                <span className="grow ell">
                  {file.name}
                  {file.kind === "directory" && "/"}
                  {file.target && <span className="s2"> → {file.target}</span>}
                </span>
                <span className="s2 small num">{file.kind === "file" && size(file.bytes)}</span>
                <span className="s2 small num optional">{file.changed}</span>
              </button>
            </li>
          );
        })}
      </ul>
      {!files.length && <p className="s2">The directory is empty.</p>}
    </>
  );
}
