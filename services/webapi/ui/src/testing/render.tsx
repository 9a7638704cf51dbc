//! Shows pages and components in tests, and checks them with axe.

import "../app/styles.css";

import { MantineProvider } from "@mantine/core";
import { QueryClientProvider } from "@tanstack/react-query";
import {
  createMemoryHistory,
  createRootRoute,
  createRoute,
  createRouter,
  RouterProvider,
} from "@tanstack/react-router";
import axe from "axe-core";
import { Fragment, StrictMode } from "react";
import { expect, vi } from "vitest";
import { page } from "vitest/browser";
import { render } from "vitest-browser-react";
import { queryClient } from "../api/client";
import { watchResources } from "../api/resources";
import { theme, variables } from "../app/theme";

interface Options {
  url?: string;
  /** The pattern of the URL. */
  route?: string;
  /** Without transitions and React's additional checks, for tests that open many dialogs. */
  isQuick?: boolean;
}

/** Shows a component with the objects of the `FakeServer`. */
export async function show(component: () => React.ReactNode, { url = "/", route = "$", isQuick }: Options = {}) {
  const Mode = isQuick ? Fragment : StrictMode;
  const root = createRootRoute();
  const router = createRouter({
    routeTree: root.addChildren([createRoute({ getParentRoute: () => root, path: route, component })]),
    history: createMemoryHistory({ initialEntries: [url] }),
    defaultNotFoundComponent: () => null,
  });
  watchResources();
  await render(
    <Mode>
      <MantineProvider
        theme={theme}
        cssVariablesResolver={variables}
        defaultColorScheme="dark"
        env={isQuick ? "test" : "default"}
      >
        <QueryClientProvider client={queryClient}>
          <RouterProvider router={router} />
        </QueryClientProvider>
      </MantineProvider>
    </Mode>,
  );
  return router;
}

export const dialog = page.getByRole("dialog");
export const button = (name: string | RegExp) => page.getByRole("button", { name, exact: true });
export const field = (label: string) => page.getByLabelText(label, { exact: true }).first();

/** Runs axe on the dialog, or else on the page. The themes only differ in their colours. */
export async function expectAccessible(): Promise<void> {
  const found: string[] = [];
  for (const scheme of ["light", "dark"]) {
    document.documentElement.dataset.mantineColorScheme = scheme;
    // Colours change gradually.
    await vi.waitUntil(() => document.getAnimations().every((one) => one.playState !== "running"));
    const runOnly = scheme === "light" ? ["color-contrast"] : ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"];
    const { violations } = await axe.run(dialog.query() ?? document.body, { runOnly, resultTypes: ["violations"] });
    found.push(...violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${scheme}: ${id}: ${html}`)));
  }
  expect(found).toEqual([]);
}
