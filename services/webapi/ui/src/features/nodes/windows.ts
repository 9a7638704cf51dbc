//! The times of maintenance windows.

import type { Spec, Weekday } from "../../api/schema";

const WEEKDAYS: Weekday[] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

const DAY_MS = 86_400_000;

/** The start of the current opening of a window, or of the next one if it is closed. */
export function nextOpening(
  { at, for_s: seconds, days }: Pick<Spec<"window">, "at" | "for_s" | "days">,
  now: number,
): number {
  const today = Date.parse(`${new Date(now).toISOString().slice(0, 10)}T${at}Z`);
  const starts = Array.from({ length: WEEKDAYS.length + 2 }, (_, day) => today + (day - 1) * DAY_MS);
  const isItsDay = (start: number) => !days?.length || days.includes(WEEKDAYS[(new Date(start).getUTCDay() + 6) % 7]!);
  return starts.find((start) => isItsDay(start) && start + seconds * 1_000 > now)!;
}
