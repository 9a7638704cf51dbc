//! Files in a backup or a snapshot: the listing, and the command that downloads one.

import { switchesOf, word } from "../../lib/spec";

/** A backup with the beginning of its time, or a snapshot. */
export type FileSource = { system: string } & ({ repository: string; at: string } | { snapshot: string });

export interface GuestFile {
  name: string;
  path: string;
  kind: "directory" | "link" | "file";
  /** Absent for devices. */
  bytes?: number;
  /** As `ls` prints it. */
  changed: string;
  /** The target of a link. */
  target?: string;
}

const LINE = /^([-a-z])\S{9,}\s+\d+\s+\S+\s+\S+\s+(\d+|\d+,\s*\d+)\s+(\S+\s+\d+\s+[\d:]+) (.+)$/;

export const parentOf = (path: string): string => path.replace(/\/+$/, "").replace(/\/[^/]*$/, "") || "/";

/** Reads the output of `ls -la` for a path, directories first. A single file is listed with its whole path. */
export function readListing(path: string, lines: string[]): GuestFile[] {
  const files = lines.flatMap((line): GuestFile[] => {
    const [, type, size, changed = "", rest] = LINE.exec(line) ?? [];
    if (!rest || rest === "." || rest === "..") return [];
    const [name = "", target] = type === "l" ? rest.split(" -> ") : [rest];
    const kind = type === "d" ? "directory" : type === "l" ? "link" : "file";
    return [
      {
        name,
        path: name.startsWith("/") ? name : `${path.replace(/\/+$/, "")}/${name}`,
        kind,
        bytes: size!.includes(",") ? undefined : Number(size),
        changed: changed.replace(/\s+/g, " "),
        target,
      },
    ];
  });
  return files.sort((a, b) => Number(b.kind === "directory") - Number(a.kind === "directory"));
}

/** A directory is downloaded as a tar archive. */
export function downloadCommand(
  source: FileSource,
  path: string,
  isDirectory: boolean,
  filesystem?: string,
  hasPassphrase?: boolean,
): string {
  const name = path.split("/").findLast(Boolean) ?? source.system;
  const from = "snapshot" in source ? `${source.system}@${source.snapshot}` : `${source.repository}/${source.system}`;
  // The guest chooses the names. They must not be read as an option, or replace a hidden file like .profile.
  const to = `${name.replace(/^[-.]+/, "") || "file"}${isDirectory ? ".tar" : ""}`;
  const options = {
    at: "at" in source ? source.at : undefined,
    filesystem: filesystem || undefined,
    passphrase_file: hasPassphrase ? "FILE" : undefined,
    to,
  };
  return ["acpctl backup files", word(from), word(path), ...switchesOf(options)].join(" ");
}
