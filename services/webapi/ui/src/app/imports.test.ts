import { expect, test } from "vitest";

const SOURCES = import.meta.glob<string>(["/src/**/*.{ts,tsx}", "!**/*.test.{ts,tsx}"], {
  query: "?raw",
  import: "default",
  eager: true,
});
const featureOf = (path: string) => /^\/src\/features\/(\w+)/.exec(path)?.[1];

/** Whether a file may import a module. The router names the files of pages, so that each can be loaded on its own. */
function isAllowed(file: string, module: string): boolean {
  const feature = featureOf(module);
  if (!feature || feature === featureOf(file)) return true;
  if (file === "/src/app/router.tsx") return module.endsWith("Page");
  return /^\/src\/(app|features)\//.test(file) && module === `/src/features/${feature}`;
}

test("features are imported through their index, and only by other features and the app", () => {
  const imports = Object.entries(SOURCES).flatMap(([file, source]) =>
    [...source.matchAll(/(?:from |import ?\(?)"(\.[^"]*)"/g)].map(([, to]) => ({
      file,
      module: new URL(to!, `file://${file}`).pathname,
    })),
  );
  expect(imports.length).toBeGreaterThan(500);
  expect(imports.filter(({ file, module }) => !isAllowed(file, module))).toEqual([]);
});

test("an import past an index is found", () => {
  expect(isAllowed("/src/features/nodes/Park.tsx", "/src/features/systems")).toBe(true);
  expect(isAllowed("/src/features/nodes/Park.tsx", "/src/features/systems/Bulk")).toBe(false);
  expect(isAllowed("/src/lib/states.ts", "/src/features/systems")).toBe(false);
});
