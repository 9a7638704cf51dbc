//! Converts the fields of “Add notification” into the spec of a pipeline.

import type { PipelineSpec } from "../../api/schema";

export const CHANNELS = ["Mail", "Chat", "Phone push", "Webhook", "Heartbeat"] as const;
export type Channel = (typeof CHANNELS)[number];

export const SUBJECTS = ["Errors", "Warnings"];
export const CHATS = ["Slack or Mattermost", "Discord"];
export const HEARTBEAT_S = 300;

export type Notification = Partial<{
  recipients: string[];
  server: string;
  /** A text if it is no number. The server refuses that. */
  port: number | string;
  encryption: string;
  user: string;
  password: string;
  chat: string;
  url: string;
  subjects: string[];
  resolved: boolean;
  every_s: number;
  more: Partial<{ name: string; sender: string; filter: string }>;
}>;

function mailUrl({ recipients = [], server = "", port, encryption, user, password = "" }: Notification): string {
  const [scheme, usual] = encryption === "TLS" ? ["smtps", 465] : ["smtp", 587];
  const login = user || password ? `${encodeURIComponent(user ?? "")}:${encodeURIComponent(password)}@` : "";
  const name = server.trim();
  const host = /^[\da-f]*:[\da-f]*:[\da-f:]*$/i.test(name) ? `[${name}]` : name;
  const mailboxes = recipients.flatMap((one) => one.split(/[\s,;]+/)).filter(Boolean);
  return `${scheme}://${login}${host}:${port ?? usual}/${mailboxes.join(",")}`;
}

/** The fields that a test needs. */
export function receiverOf(channel: Channel, value: Notification): Pick<PipelineSpec, "to" | "as" | "sender"> {
  const { user, chat, url = "", more } = value;
  if (channel === "Mail")
    return { to: mailUrl(value), sender: more?.sender ?? (user?.includes("@") ? user : undefined) };
  const as =
    channel === "Chat" ? (chat === "Discord" ? "discord" : "text") : channel === "Phone push" ? "ntfy" : undefined;
  return { to: url.trim(), as };
}

export function pipelineOf(channel: Channel, value: Notification): PipelineSpec {
  const { subjects = [], resolved = true, every_s: heartbeat_s = HEARTBEAT_S, more } = value;
  const spec = { inputs: ["alarm"], ...receiverOf(channel, value) };
  if (channel === "Heartbeat") return { ...spec, filter: "state=alive", heartbeat_s };
  const [hasErrors, hasWarnings] = SUBJECTS.map((one) => subjects.includes(one));
  const conditions = [
    hasErrors !== hasWarnings && `severity=${hasErrors ? "error" : "warning"}`,
    !resolved && "state=begun",
    more?.filter,
  ];
  return { ...spec, filter: conditions.filter(Boolean).join(" ") || undefined };
}
