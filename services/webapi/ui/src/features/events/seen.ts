//! When the list of jobs was last opened in this browser: failed jobs are counted until then.

const PLACE = "acp.jobs-seen";
const listeners = new Set<() => void>();

export const seenAt = (): number => Number(localStorage.getItem(PLACE)) || 0;
export function see(): void {
  localStorage.setItem(PLACE, String(Date.now()));
  for (const listener of listeners) listener();
}
export const subscribeSeen = (listener: () => void) => {
  listeners.add(listener);
  return () => void listeners.delete(listener);
};
