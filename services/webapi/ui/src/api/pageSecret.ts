//! What this page shows besides the session's cookie: browsers show cookies to every port of a host, and at others guests may answer.

const PLACE = "acp-page";
const BYTES = 32;

/** It lies where pages of other ports cannot read it. */
export function pageSecret(): string {
  const kept = localStorage.getItem(PLACE);
  if (kept) return kept;
  const made = [...crypto.getRandomValues(new Uint8Array(BYTES))]
    .map((byte) => byte.toString(16).padStart(2, "0"))
    .join("");
  localStorage.setItem(PLACE, made);
  return made;
}
export const PAGE = "X-Page";
/** For addresses that browsers open without headers. */
export const withPage = (path: string): string => `${path}?page=${pageSecret()}`;
