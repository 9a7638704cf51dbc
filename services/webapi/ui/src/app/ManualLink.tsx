//! The link to the part of the manual that explains the present page.

import { useLocation } from "@tanstack/react-router";

/** By the first part of a path. */
export const CHAPTERS: Record<string, string> = {
  "": "web",
  systems: "systems",
  applications: "compose",
  trash: "recycle-bin",
  nodes: "cluster",
  storage: "pools",
  network: "networks",
  protection: "backups",
  events: "events",
  jobs: "jobs",
  alarms: "health",
  projects: "projects",
  proposals: "undo",
  access: "users",
  account: "users",
};

export function ManualLink() {
  const area = useLocation({ select: ({ pathname }) => pathname.split("/")[1] ?? "" });
  return (
    <a
      className="s3 small manual"
      href={`/docs/how-to/${CHAPTERS[area] ?? CHAPTERS[""]}.html`}
      target="_blank"
      rel="noreferrer"
    >
      Manual
    </a>
  );
}
