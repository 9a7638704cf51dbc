//! Hooks that need no data from the server.

import { useMediaQuery } from "@mantine/hooks";
import { useEffect, useEffectEvent, useRef, useState } from "react";

/** The object of this name. If it is given another one while its page is open, the page goes along. */
export function useNamed<One extends { name: string; uid: string }>(
  all: One[],
  name: string | undefined,
  go: (name: string) => void,
): One | undefined {
  const seen = useRef<One>(undefined);
  const found = all.find((one) => one.name === name);
  if (found) seen.current = found;
  const moved = !found && seen.current?.name === name ? all.find((one) => one.uid === seen.current?.uid) : undefined;
  const to = moved?.name;
  const follow = useEffectEvent(go);
  useEffect(() => {
    if (to) follow(to);
  }, [to]);
  return found ?? moved;
}

/** Whether the page is as narrow as a phone: as in `app/frameSizes.css`. */
export const useIsPhone = (): boolean => useMediaQuery("(max-width: 760px)", false, { getInitialValueInEffect: false });

/** The time, so that ages go on counting. */
export function useClock(every = 1_000): number {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), every);
    return () => clearInterval(timer);
  }, [every]);
  return now;
}
