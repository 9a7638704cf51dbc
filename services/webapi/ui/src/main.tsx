import "@mantine/core/styles/baseline.css";
import "@mantine/core/styles/default-css-variables.css";
import "@mantine/core/styles/global.css";
import "@mantine/core/styles/UnstyledButton.css";
import "@mantine/core/styles/Button.css";
import "@mantine/core/styles/ActionIcon.css";
import "@mantine/core/styles/CloseButton.css";
import "@mantine/core/styles/Paper.css";
import "@mantine/core/styles/Overlay.css";
import "@mantine/core/styles/ModalBase.css";
import "@mantine/core/styles/Modal.css";
import "@mantine/core/styles/Popover.css";
import "@mantine/core/styles/Menu.css";
import "@mantine/core/styles/Input.css";
import "@mantine/core/styles/SegmentedControl.css";
import "./css/tokens.css";
import "./css/frame.css";
import "./css/parts.css";
import "./css/pages.css";
import "./css/import.css";
import "./css/protection.css";
import "./css/system.css";

import { MantineProvider } from "@mantine/core";
import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { RouterProvider } from "@tanstack/react-router";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { follow } from "./api/live";
import { statusOf } from "./api/problem";
import { enter } from "./api/session";
import { Guard } from "./parts/guard";
import { router } from "./router";
import { theme, variables } from "./theme";

const ATTEMPTS = 2;
const client = new QueryClient({
  defaultOptions: {
    queries: {
      // What was refused is refused again; what did not get through may get through.
      retry: (failed, error) => failed < ATTEMPTS && (statusOf(error) === 0 || statusOf(error) >= 500),
      refetchOnWindowFocus: false,
      networkMode: "always",
    },
  },
});

void enter();
follow();

createRoot(document.getElementById("root")!).render(
  <StrictMode>
    <MantineProvider theme={theme} cssVariablesResolver={variables} defaultColorScheme="auto">
      <QueryClientProvider client={client}>
        <Guard part="The page">
          <RouterProvider router={router} />
        </Guard>
      </QueryClientProvider>
    </MantineProvider>
  </StrictMode>,
);
