//! The button for a new application. Its dialog is not part of the first load.

import { IconCube } from "@tabler/icons-react";
import { onDemand } from "../../components/ErrorBoundary";
import { FlowButton } from "../../components/FlowButton";

const ApplicationDialog = onDemand(() => import("./ApplicationDialog"));

export const NewApplicationButton = ({ isShort }: { isShort?: boolean }) => (
  <FlowButton label="New application" scope="write" path="/v1/stacks" look="" dialog={ApplicationDialog}>
    <IconCube size={15} stroke={1.75} className="icon" />
    <span className={isShort ? "wide" : undefined}>New application</span>
  </FlowButton>
);
