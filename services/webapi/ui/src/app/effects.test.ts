import { parseSync } from "vite";
import { expect, test } from "vitest";

// React calls what an effect or a `ref` returns when the part goes. `scrollIntoView` and others return a promise in some browsers, and calling
// that takes the whole page down. So an effect returns nothing, or a function that is written in it.

type Node = { type: string; start: number; [field: string]: unknown };
const SOURCES = import.meta.glob<string>("../**/*.{ts,tsx}", { query: "?raw", import: "default", eager: true });
const HOOKS = ["useEffect", "useLayoutEffect", "useInsertionEffect"];
const FUNCTIONS = ["ArrowFunctionExpression", "FunctionExpression", "FunctionDeclaration"];
const isNode = (value: unknown): value is Node => typeof value === "object" && value !== null && "type" in value;

/** Visits a node and all nodes below it, except below those for which `enter` answers `false`. */
function walk(node: Node, enter: (node: Node) => unknown): void {
  if (enter(node) === false) return;
  for (const value of Object.values(node))
    for (const child of Array.isArray(value) ? value : [value]) if (isNode(child)) walk(child, enter);
}

/** Whether React may call what the function returns. */
function isSafe(effect: Node): boolean {
  if (!FUNCTIONS.includes(effect.type)) return false;
  const body = effect.body as Node;
  if (body.type !== "BlockStatement")
    return FUNCTIONS.includes(body.type) || (body.type === "UnaryExpression" && body.operator === "void");
  let isGood = true;
  walk(body, (node) => {
    if (FUNCTIONS.includes(node.type)) return false;
    if (node.type === "ReturnStatement" && node.argument && !FUNCTIONS.includes((node.argument as Node).type))
      isGood = false;
  });
  return isGood;
}

/** Lines whose effect or `ref` returns something else than a function. */
function faults(name: string, source: string): string[] {
  const found: string[] = [];
  const check = (effect: Node | undefined, isRef = false) => {
    if (!effect || isSafe(effect) || (isRef && !FUNCTIONS.includes(effect.type))) return;
    found.push(`${name}:${source.slice(0, effect.start).split("\n").length}`);
  };
  walk(parseSync(name, source).program as unknown as Node, (node) => {
    const callee = node.callee as Node | undefined;
    if (
      node.type === "CallExpression" &&
      HOOKS.includes(String(callee?.name ?? (callee?.property as Node | undefined)?.name))
    )
      check((node.arguments as Node[])[0]);
    if (node.type === "JSXAttribute" && (node.name as Node).name === "ref")
      check((node.value as { expression?: Node } | undefined)?.expression, true);
  });
  return found;
}

test("effects return nothing, or the function that ends them", () => {
  expect(Object.keys(SOURCES).length).toBeGreaterThan(50);
  expect(Object.entries(SOURCES).flatMap(([name, source]) => faults(name, source))).toEqual([]);
}, 60_000);

test("the mistake is found wherever it can be made", () => {
  const count = (source: string) => faults("x.tsx", source).length;
  expect(count("useEffect(() => list.current?.scrollIntoView(), [at])")).toBe(1);
  expect(count("React.useLayoutEffect(() => { if (!isOpen) return setState(1); return () => {}; })")).toBe(1);
  expect(count("useEffect(observe, [])")).toBe(1);
  expect(count("<li ref={(item) => item?.scrollIntoView()} />")).toBe(1);
  expect(
    count(
      "useEffect(() => { list.scrollIntoView(); return () => list.forEach((one) => { return one.end(); }); }); useEffect(() => () => end()); <li ref={box} />",
    ),
  ).toBe(0);
});
