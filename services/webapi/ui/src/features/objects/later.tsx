//! Parts for the pages of the first load, which contains neither the forms nor their schemas.

import type { ComponentProps } from "react";
import { ErrorBoundary, onDemand } from "../../components/ErrorBoundary";

const Sections = onDemand(() => import("./ResourceSection"));
const EditButton = onDemand(() => import("./actions"));

export const LaterSections = (props: ComponentProps<typeof Sections>) => (
  <ErrorBoundary part="The list of other objects">
    <Sections {...props} />
  </ErrorBoundary>
);

export const LaterEditButton = (props: ComponentProps<typeof EditButton>) => (
  <ErrorBoundary part="The form">
    <EditButton {...props} />
  </ErrorBoundary>
);
