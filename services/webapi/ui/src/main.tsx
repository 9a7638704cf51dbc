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
import "@mantine/core/styles/PasswordInput.css";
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
import { link } from "./api/link";
import { follow } from "./api/live";
import { inWords, statusOf } from "./api/problem";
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

/** A link that `acpctl web` printed has its token behind the `#`, which no server and no log sees. */
async function enter(): Promise<void> {
  const token = new URLSearchParams(location.hash.slice(1)).get("link");
  if (!token) return link.connect();
  history.replaceState(null, "", location.pathname + location.search);
  await link.signIn({ link: token }).catch((error) => {
    link.refused = inWords(error);
    return link.connect();
  });
}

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
