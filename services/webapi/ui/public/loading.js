// Tells how loading goes before the interface runs, and starts over if a part of it does not arrive.
const ATTEMPTS_MAX = 5;
const PLACE = "acp-attempts";
/** Shows a text, unless the interface has taken its place. */
const say = (text) => document.getElementById("loading")?.replaceChildren(text);
const attempt = Number(sessionStorage.getItem(PLACE)) || 0;
const reachable = () =>
  fetch("/loading.js", { cache: "no-store" }).then(
    () => location.reload(),
    () => setTimeout(reachable, 3000),
  );

setTimeout(() => say("ACP is still loading: the connection is slow or interrupted."), 10000);
addEventListener("load", () =>
  setTimeout(() => document.getElementById("loading") ?? sessionStorage.removeItem(PLACE), 1000),
);
addEventListener(
  "error",
  ({ target }) => {
    if (!document.getElementById("loading") || !(target instanceof Element)) return;
    const isLast = attempt >= ATTEMPTS_MAX;
    say(
      isLast
        ? "ACP could not be loaded. Reload the page to try again."
        : "The connection was interrupted while ACP was loading. Trying again…",
    );
    sessionStorage.setItem(PLACE, String(isLast ? 0 : attempt + 1));
    if (!isLast) setTimeout(reachable, 1000);
  },
  true,
);
