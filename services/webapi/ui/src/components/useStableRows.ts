//! Lists keep still while the pointer is over them: nobody clicks on a row that has just taken the place of another.

import { useEffect, useMemo, useRef, useState } from "react";
import { keepPlaces } from "../lib/rows";

/** After the pointer has left for so long, rows may move. */
const LEFT_MS = 1_000;

/** After the pointer has rested for so long, rows may move too. Otherwise an unattended list would never show new rows. */
const RESTED_MS = 10_000;

/** `view`: what the user has chosen to see; a change of it is shown at once. `keyOf` has to stay the same function. */
export function useStableRows<Item extends object>(items: Item[], keyOf: (item: Item) => string, view = "") {
  const [isOver, setOver] = useState(false);
  const timer = useRef<number>(undefined);
  const last = useRef<{ items: (Item & { isGone?: boolean })[]; view: string }>({ items, view });
  const still: (Item & { isGone?: boolean })[] = useMemo(
    () => (isOver && last.current.view === view ? keepPlaces(last.current.items, items, keyOf) : items),
    [items, isOver, view, keyOf],
  );
  last.current = { items: still, view };
  useEffect(() => () => clearTimeout(timer.current), []);
  const releaseAfter = (ms: number) => {
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => setOver(false), ms);
  };
  const hold = () => {
    setOver(true);
    releaseAfter(RESTED_MS);
  };
  const pointer = {
    onPointerEnter: hold,
    onPointerMove: hold,
    onPointerDown: hold,
    onWheel: hold,
    onPointerLeave: () => releaseAfter(LEFT_MS),
  };
  return { items: still, pointer };
}
