//! Parts for the pages of the first load, which contains neither the forms nor their schemas.

import { onDemand } from "../../components/ErrorBoundary";

export const LaterSections = onDemand(() => import("./ResourceSection"));
export const LaterEditButton = onDemand(() => import("./actions"));
