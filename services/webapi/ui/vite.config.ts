import react from "@vitejs/plugin-react";
import { playwright } from "@vitest/browser-playwright";
import { defineConfig } from "vitest/config";

/** Debian's: Playwright's own is not installed. Root has no sandbox. */
const launchOptions = { executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] };

export default defineConfig({
  plugins: [react()],
  build: {
    target: "es2024",
    // Fonts and icons stay files of their own: the policy allows none that are written into others.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    reportCompressedSize: false,
    // `pack.mjs` checks the size that matters.
    chunkSizeWarningLimit: Infinity,
    // The first load is one script, which compresses better than the fifty parts that it shares with later pages.
    rolldownOptions: { output: { codeSplitting: { groups: [{ name: "index", tags: ["$initial"] }] } } },
  },
  test: {
    projects: [
      { extends: true, test: { name: "logic", include: ["src/**/*.test.ts"] } },
      {
        extends: true,
        // A package that is found later would reload the page in the middle of a test.
        optimizeDeps: { entries: ["src/**/*.tsx"], include: ["react/jsx-dev-runtime"] },
        test: {
          name: "components",
          include: ["src/**/*.test.tsx"],
          // These limits only end a test that has failed. Tests also run beside builds.
          testTimeout: 120_000,
          expect: { poll: { timeout: 15_000 } },
          fileParallelism: false,
          isolate: false,
          setupFiles: ["src/testing/setup.ts"],
          browser: {
            enabled: true,
            headless: true,
            screenshotFailures: false,
            // Otherwise a check that some text is absent would pass when the text is part of a longer one.
            locators: { exact: false },
            viewport: { width: 1280, height: 900 },
            provider: playwright({ launchOptions, contextOptions: { reducedMotion: "reduce" }, actionTimeout: 15_000 }),
            instances: [{ browser: "chromium" }],
          },
        },
      },
    ],
  },
});
