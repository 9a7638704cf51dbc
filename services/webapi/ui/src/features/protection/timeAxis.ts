//! The time axis of snapshots: it follows the time, but keeps named points far enough apart for their labels.

/** Returns the position of a time between `left` and `right`. `times`: the named points in ascending order, including both ends. */
export function axisOf(times: number[], left: number, right: number, apart: number): (ms: number) => number {
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  const gaps = Math.max(1, times.length - 1);
  // Half of the width at least is shared equally, so that an old point does not push all others together.
  const fixed = Math.min(right - left, Math.max(apart * gaps, (right - left) / 2));
  const places = times.map(
    (ms, at) => left + (at * fixed) / gaps + ((ms - first) / Math.max(1, last - first)) * (right - left - fixed),
  );
  return (ms) => {
    const next = times.findIndex((one) => one >= ms);
    if (next <= 0) return next < 0 ? right : left;
    const part = (ms - times[next - 1]!) / (times[next]! - times[next - 1]!);
    return places[next - 1]! + part * (places[next]! - places[next - 1]!);
  };
}
