//! The dialog that creates a pipeline for alarms on all nodes, and tests it from each of them first.

import { IconBell, IconCheck, IconHeartbeat, IconLink, IconSend } from "@tabler/icons-react";
import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import type { Action } from "../../api/action";
import { create } from "../../api/actions";
import { send } from "../../api/client";
import { inWords } from "../../api/problem";
import { post } from "../../api/request";
import { useResources } from "../../api/resources";
import type { TestPipelineRequest } from "../../api/schema";
import { Said } from "../../components/basics";
import { Effect } from "../../components/Effect";
import { Glyph } from "../../components/Glyph";
import type { FieldError } from "../../forms/context";
import { type Field, toField } from "../../forms/fields";
import { freeName, groupOf, Tabs, textField } from "../../forms/flow";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { differ } from "../../forms/values";
import { listed, span, upper } from "../../lib/format";
import { flagsOf, word } from "../../lib/spec";
import {
  CHANNELS,
  CHATS,
  type Channel,
  HEARTBEAT_S,
  type Notification,
  pipelineOf,
  receiverOf,
  SUBJECTS,
} from "./notification";

const NAMES = { Mail: "mail", Chat: "chat", "Phone push": "push", Webhook: "webhook", Heartbeat: "heartbeat" };

const url = (description: string) => textField("url", "URL", { isRequired: true, "x-secret": true, description });
const ABOUT = [
  toField("subjects", { title: "Notify about", items: { enum: SUBJECTS } }, true),
  toField("resolved", { title: "Resolved alarms", type: "boolean", default: true }),
];
const FIELDS: Record<Channel, Field[]> = {
  Mail: [
    toField("recipients", { title: "Send to", items: { type: "string" } }, true),
    textField("server", "Mail server", { isRequired: true }),
    toField("port", { title: "Port", type: "integer" }),
    toField("encryption", { title: "Encryption", enum: ["STARTTLS", "TLS"], default: "STARTTLS" }),
    textField("user", "User"),
    textField("password", "Password", { "x-secret": true }),
    ...ABOUT,
  ],
  Chat: [
    toField("chat", { title: "Service", enum: CHATS, default: CHATS[0] }),
    url("The incoming webhook of the channel."),
    ...ABOUT,
  ],
  "Phone push": [url("A topic of ntfy, like https://ntfy.sh/TOPIC."), ...ABOUT],
  Webhook: [url("It gets a list of alarms as JSON."), ...ABOUT],
  Heartbeat: [
    url("A check of a monitoring service outside your site."),
    toField("every_s", { title: "Interval", type: "integer", "x-format": "seconds", default: HEARTBEAT_S }),
  ],
};

function rootOf(channel: Channel, name: string): Field {
  const sender = textField("sender", "Sender", { description: "Default: the user, if that is a mail address." });
  const filter = textField("filter", "Filter", { description: "Only some alarms, like `object=db,web` or `at=n2`." });
  const more = channel === "Mail" ? [sender, filter] : channel === "Heartbeat" ? [] : [filter];
  return groupOf("", "", [
    ...FIELDS[channel],
    groupOf("more", "All settings", [textField("name", "Name", { default: name }), ...more]),
  ]);
}

/** The address of a mail is one field of the spec, and several of the form. */
function fieldOf(channel: Channel, { field, message }: FieldError): string {
  const name = field?.replace(/^(\/spec)?\//, "") || /^(\w+):/.exec(message)?.[1];
  if (name === "heartbeat_s") return "/every_s";
  if (name !== "to") return name && ["name", "sender", "filter"].includes(name) ? `/more/${name}` : "";
  if (channel !== "Mail") return "/url";
  return message.includes("recipient") ? "/recipients" : message.includes("the port") ? "/port" : "/server";
}

function creation(channel: Channel, value: Notification, name: string): Action {
  const spec = pipelineOf(channel, value);
  const flags = flagsOf(JSON.parse(JSON.stringify({ ...spec, to: "@url-file" })));
  const command = ["acpctl pipeline create", word(name), ...flags].join(" ");
  return { ...create("pipeline", name, spec), label: "Save", command, hasSecret: true };
}

/** The tab stays while the dialog is closed, like the input. */
let lastChannel: Channel = "Mail";

export default function AddNotification({ close }: { close: () => void }) {
  const [channel, setChannel] = useState(lastChannel);
  // The new pipeline must not change the suggested name while it is saved.
  const pipelines = useResources("pipeline");
  const [taken, setTaken] = useState<typeof pipelines.resources>();
  if (pipelines.ready && !taken) setTaken(pipelines.resources);
  const name = freeName(NAMES[channel], taken ?? []);
  const test = useMutation({
    mutationFn: (request: TestPipelineRequest) => send(post("/v1/pipeline-test", { limit: 1000 }, request)),
    // The request contains a secret.
    gcTime: 0,
  });
  /** A result only counts for the address that was tested. */
  const testOf = (value: Notification) => (differ(test.variables, receiverOf(channel, value)) ? undefined : test);
  const choose = (next: Channel) => {
    lastChannel = next;
    setChannel(next);
  };
  const below = (value: Notification, check: () => boolean) => (
    <section className="sec" aria-label="Test">
      <div className="row">
        <h3>Test</h3>
        <span className="s3 small grow">from every node</span>
        <button
          type="button"
          className="btn"
          disabled={test.isPending}
          aria-busy={test.isPending}
          onClick={() => check() && test.mutate(receiverOf(channel, value))}
        >
          <IconSend size={15} stroke={1.75} className="icon" /> Send test
        </button>
      </div>
      <div role="status">
        {testOf(value)?.isPending && <p className="s2">Waiting for the receiver.</p>}
        {testOf(value)?.error && <p className="bad wrapped">{upper(inWords(test.error))}</p>}
        {testOf(value)?.data?.items.map(({ node, is_accepted, reason, took_ms }) => (
          <p key={node} className="row test-result">
            {is_accepted ? <IconCheck size={16} className="icon ok" /> : <Glyph shape="down" size={13} />}
            <b>{node}</b>{" "}
            <span className={is_accepted ? "grow" : "grow bad wrapped"}>
              {is_accepted ? "Accepted by the server" : <Said text={upper(reason)} />}
            </span>{" "}
            <span className="s3 small num taken">{span(took_ms)}</span>
          </p>
        ))}
      </div>
    </section>
  );
  const effects = (value: Notification) => {
    const failed = testOf(value)?.data?.items.flatMap((one) => (one.is_accepted ? [] : one.node)) ?? [];
    return <Effects channel={channel} value={value} failed={failed} />;
  };
  return (
    <SchemaDialog title="Add notification" close={close} isFlow>
      <div className="notification">
        <SchemaForm
          id={`notification ${channel}`}
          key={channel}
          root={rootOf(channel, name)}
          initial={{ subjects: SUBJECTS }}
          action={(value: Notification) => creation(channel, value, value.more?.name ?? name)}
          label="Save"
          hasPlan
          about={<Tabs all={CHANNELS} tab={channel} set={choose} />}
          flow={{ fieldOf: (error) => fieldOf(channel, error), below, effects }}
          done={close}
          cancel={close}
        />
      </div>
    </SchemaDialog>
  );
}

function Effects({ channel, value, failed }: { channel: Channel; value: Notification; failed: string[] }) {
  const { port, encryption, user, password } = value;
  const isHeartbeat = channel === "Heartbeat";
  return (
    <>
      {isHeartbeat ? (
        <Effect icon={IconHeartbeat} title="ACP calls this URL regularly">
          the service alerts you when the calls stop
        </Effect>
      ) : (
        <Effect icon={IconBell} title="A message for each alarm, with a link to its page">
          if a node is down, another one sends it
        </Effect>
      )}
      {failed.length > 0 && (
        <Effect title={`${listed(failed)} cannot send it`}>messages are lost while such a node is the sender</Effect>
      )}
      {channel === "Mail" && (
        <Effect icon={IconLink} title={`It connects to port ${port ?? (encryption === "TLS" ? 465 : 587)}`}>
          {encryption === "TLS" || user || password
            ? "only with encryption"
            : "without a user, in plain text if the server offers no encryption"}
        </Effect>
      )}
      {!isHeartbeat && (
        <Effect icon={IconHeartbeat} title="No message if the whole site is down">
          add a heartbeat to notice that
        </Effect>
      )}
    </>
  );
}
