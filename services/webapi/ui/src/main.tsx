import "./app/styles.css";

import { MantineProvider } from "@mantine/core";
import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { RouterProvider } from "@tanstack/react-router";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { follow } from "./api/live";
import { statusOf } from "./api/problem";
import { enter } from "./api/session";
import { router } from "./app/router";
import { theme, variables } from "./app/theme";
import { ErrorBoundary } from "./components/ErrorBoundary";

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
        <ErrorBoundary part="The page">
          <RouterProvider router={router} />
        </ErrorBoundary>
      </QueryClientProvider>
    </MantineProvider>
  </StrictMode>,
);
