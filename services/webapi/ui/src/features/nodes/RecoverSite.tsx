//! The dialogs that bring back a lost site: first its configuration from a kit, and after a new sign-in its data.

import { useState } from "react";
import { type Action, act } from "../../api/action";
import { OPERATIONS } from "../../api/document";
import type { Kit, RestoreSiteRequest } from "../../api/schema";
import { Effect } from "../../components/Effect";
import { fieldsBelow, toField } from "../../forms/fields";
import { groupOf, OpenFile, PlanEffects, textField } from "../../forms/flow";
import { OperationDialog } from "../../forms/OperationDialog";
import { SchemaDialog, SchemaForm } from "../../forms/SchemaForm";
import { switchesOf } from "../../lib/spec";
import { ownAddress } from "./AddNode";
import { useLostNodes } from "./buttons";
import { useSessionEnd } from "./useSessionEnd";

const operation = (id: string) => OPERATIONS.find((one) => one.id === id)!;
const OPTIONS = fieldsBelow(toField("", operation("restoreSite").body ?? {}));
const ROOT = groupOf("", "", [
  textField("location", "Location of the backups", { description: "Change it if they are elsewhere now." }),
  toField("isOff", { title: "The old site is switched off", type: "boolean" }),
  groupOf(
    "more",
    "All settings",
    OPTIONS.filter(({ name }) => !["kit", "root_key_hash"].includes(name)),
  ),
]);

type Value = Partial<{ location: string; isOff: boolean; more: Omit<RestoreSiteRequest, "kit"> }>;

function readKit(text: string): Kit | undefined {
  try {
    const kit = JSON.parse(text);
    return kit.site_key && kit.location ? kit : undefined;
  } catch {
    return undefined;
  }
}

const CONTINUE = {
  title: "Sign in to continue",
  text: "The recovery replaces the users of this node. Sign in with an account of the recovered site, to bring back its systems.",
};

export default function RecoverSite({ close }: { close: () => void }) {
  const [isRestored] = useState(useLostNodes() > 0);
  return isRestored ? (
    <OperationDialog operation={operation("recoverSite")} close={close} />
  ) : (
    <Restore close={close} />
  );
}

function Restore({ close }: { close: () => void }) {
  const [file, setFile] = useState<{ kit?: Kit }>();
  const { end, failed } = useSessionEnd(close, CONTINUE);
  const kit = file?.kit;
  const action = ({ location, more }: Value): Action | undefined => {
    const { at, drill, new_secrets, address = ownAddress() } = more ?? {};
    return (
      kit && {
        ...act("restoreSite", "Recover", { ...more, address, kit: { ...kit, location: location ?? kit.location } }),
        command: ["acpctl recover site --kit FILE", ...switchesOf({ location, at, drill, new_secrets, address })].join(
          " ",
        ),
        hasSecret: true,
      }
    );
  };
  const wrong = file && !kit ? "This file is not a whole recovery kit." : "Choose the recovery kit.";
  return (
    <SchemaDialog title="Recover a site" close={close} isFlow>
      <SchemaForm
        id="site"
        root={ROOT}
        initial={{ location: kit?.location }}
        action={action}
        label="Recover"
        hasPlan
        isDanger
        flow={{
          above: <OpenFile label="Recovery kit" accept=".kit,.json" take={(text) => setFile({ kit: readKit(text) })} />,
          not: ({ isOff, more }: Value) =>
            !kit ? wrong : isOff || more?.drill ? undefined : "Confirm that the old site is off, or choose Drill.",
          fieldOf: ({ message }) => (/repository|location/.test(message) ? "/location" : ""),
          effects: (_value, plan) => (
            <>
              <PlanEffects plan={plan} />
              <Effect title="The users and settings of this node are replaced" />
            </>
          ),
        }}
        done={() => end(CONTINUE)}
        failed={failed}
        cancel={close}
      />
    </SchemaDialog>
  );
}
