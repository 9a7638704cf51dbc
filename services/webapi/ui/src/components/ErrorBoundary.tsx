//! Error boundaries: an error in one part leaves the rest of the page usable, and says which part has failed.

import { IconX } from "@tabler/icons-react";
import {
  Component,
  type ComponentType,
  lazy,
  type ReactNode,
  Suspense,
  useEffect,
  useState,
  useSyncExternalStore,
} from "react";
import { inWords } from "../api/problem";

interface Props {
  /** Name of the part, at the beginning of a sentence. */
  part: string;
  /** The part lies over the page, like a dialog: its error is shown in a corner, and closing that closes the part. */
  isOver?: boolean;
  close?: () => void;
  children: ReactNode;
}

export class ErrorBoundary extends Component<Props, { failure?: { error: unknown } }> {
  state: { failure?: { error: unknown } } = {};
  static getDerivedStateFromError(error: unknown) {
    return { failure: { error } };
  }

  render(): ReactNode {
    const { part, isOver, close, children } = this.props;
    const { failure } = this.state;
    if (!failure) return children;
    const again = () => {
      this.setState({ failure: undefined });
      if (isOver) close?.();
    };
    return (
      <div className={isOver ? "broken over" : "broken"} role="alert">
        <span className="grow">
          <b>{part} has failed.</b> The rest of the page works.{" "}
          <small className="s2 small wrapped">{inWords(failure.error)}</small>
        </span>
        <button type="button" className="btn s" onClick={again}>
          {isOver ? "Close" : "Try again"}
        </button>
      </div>
    );
  }
}

let latest = "";
const listeners = new Set<() => void>();
function tell(error: unknown): void {
  latest = error === undefined ? "" : inWords(error);
  for (const listener of listeners) listener();
}
const subscribe = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};

/** Errors outside of any part, like in the handler of a button: without this line nothing would seem to happen. */
export function ScriptErrors() {
  const error = useSyncExternalStore(subscribe, () => latest);
  useEffect(() => {
    // Notices of the browser, like those of a `ResizeObserver`, come without an error.
    const failed = ({ error }: ErrorEvent) => error && tell(error);
    const rejected = ({ reason }: PromiseRejectionEvent) => tell(reason);
    addEventListener("error", failed);
    addEventListener("unhandledrejection", rejected);
    return () => {
      removeEventListener("error", failed);
      removeEventListener("unhandledrejection", rejected);
    };
  }, []);
  if (!error) return null;
  return (
    <div className="broken over" role="alert">
      <span className="grow">
        <b>The last action has failed in this page.</b> Check its result, or reload the page.{" "}
        <small className="s2 small wrapped">{error}</small>
      </span>
      <button type="button" className="btn quiet s" aria-label="Close" onClick={() => tell(undefined)}>
        <IconX size={14} stroke={1.75} />
      </button>
    </div>
  );
}

/** Pauses between attempts to load a part. */
const PAUSES_MS = [500, 1_000, 2_000, 4_000];

/** Distinguishes the addresses of all attempts. */
let attempts = 0;

async function insist<Module>(load: () => Promise<Module>): Promise<Module> {
  let next = load;
  for (const pause of [...PAUSES_MS, 0]) {
    try {
      return await next();
    } catch (error) {
      // Browsers keep the failure of a module for good, by its address, which only the error tells.
      const address = /https?:[^\s?]+\.js/.exec(inWords(error))?.[0];
      if (address) next = () => import(/* @vite-ignore */ `${address}?attempt=${++attempts}`);
      await new Promise((done) => setTimeout(done, pause));
    }
  }
  throw new Error(
    "It could not be loaded from the server. Try again when the connection is back; reload the page if the server was upgraded.",
  );
}

/** A part that is loaded when it is first shown. `lazy` keeps a failure for good, so each appearance has one of its own. */
export function onDemand<Props extends object>(
  load: () => Promise<{ default: ComponentType<Props> }>,
): ComponentType<Props & { fallback?: ReactNode }> {
  // biome-ignore lint/correctness/noComponentHookFactories: called once for each module, like `lazy`
  return function OnDemand({ fallback, ...props }) {
    const [Part] = useState(() => lazy(() => insist(load)) as unknown as ComponentType<object>);
    return (
      <Suspense fallback={fallback}>
        <Part {...props} />
      </Suspense>
    );
  };
}
