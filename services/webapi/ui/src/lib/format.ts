//! Sizes, times and counts as people read them, the same way as `acpctl` prints them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

export function size(bytes: number | undefined | null): string {
  if (bytes === undefined || bytes === null) return "";
  let value = bytes;
  let unit = 0;
  while (value >= 1024 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  const digits = value >= 10 || Number.isInteger(value) ? 0 : 1;
  return `${value.toFixed(digits)} ${UNITS[unit]}`;
}

/** `2.4 of 3.5 TiB`: both in the larger one's unit. */
export function sizeOf(part: number, whole: number): string {
  const [number = "", unit = ""] = size(whole).split(" ");
  const share = part / 1024 ** Math.max(0, UNITS.indexOf(unit));
  return `${share >= 10 || share === 0 ? share.toFixed(0) : share.toFixed(1)} of ${number} ${unit}`;
}

/** Reads `1GiB`, `512M`, `20 GB` or plain bytes. */
export function readSize(text: string): number | undefined {
  const match = /^([0-9]+(?:\.[0-9]+)?)\s*([kmgtp]?)(i?b?)$/i.exec(text.trim());
  if (!match) return undefined;
  const power = " kmgtp".indexOf((match[2] || " ").toLowerCase());
  return Math.round(Number(match[1]) * 1024 ** power);
}

/** `512MiB`, as a flag takes it: it knows no fractions. */
export const flagSize = (bytes: number): string => inWhole(bytes, 1024, UNITS.slice(0, 5));
/** `10m`, as a flag takes it. */
export const flagTime = (seconds: number): string => inWhole(seconds, 60, ["s", "m", "h"]);

function inWhole(value: number, step: number, units: string[]): string {
  let unit = 0;
  for (; value && value % step === 0 && unit < units.length - 1; unit += 1) value /= step;
  return `${value}${units[unit]}`;
}

/** `2.1 MB/s` would be another unit than that of sizes. */
export const rate = (bytes: number): string => `${size(Math.round(bytes))}/s`;

export function span(ms: number): string {
  const s = Math.max(0, ms) / 1000;
  if (s < 10) return `${s.toFixed(1)} s`;
  if (s < 90) return `${Math.round(s)} s`;
  if (s < 5400) return `${Math.round(s / 60)} min`;
  if (s < 129_600) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86_400)} days`;
}

const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });
const weekday = new Intl.DateTimeFormat("en-GB", { weekday: "short" });
const day = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
const whole = new Intl.DateTimeFormat("en-GB", {
  weekday: "long",
  day: "numeric",
  month: "long",
  hour: "2-digit",
  minute: "2-digit",
});

/** `14:06` today, `Sat 15:47` in the last days, else `3 Dec`. */
export function when(ms: number, now = Date.now()): string {
  const time = new Date(ms);
  if (time.toDateString() === new Date(now).toDateString()) return clock.format(time);
  if (Math.abs(now - ms) < 6 * 86_400_000) return `${weekday.format(time)} ${clock.format(time)}`;
  return day.format(time);
}
export const moment = (ms: number): string => whole.format(new Date(ms)).replace(" at ", ", ");
export const utc = (ms: number): string => `${new Date(ms).toISOString().slice(0, 19).replace("T", " ")} UTC`;

/** What a terminal would show of a text, without colours and without moving about. */
export const plain = (text: string): string =>
  // biome-ignore lint/suspicious/noControlCharactersInRegex: escape sequences consist of them
  text.replace(/\x1b(?:\[[\d;?]*[A-Za-z]|\][^\x07]*\x07|.)/g, "").replace(/[^\P{Cc}\n\t]/gu, "");

/** A key that `acpctl web` has made for one browser is named by its time: nobody has to read that. */
export const browserSince = (key: string): number | undefined =>
  Number(/^web-(\d{13})(?:@\S+)?$/.exec(key)?.[1]) || undefined;

/** The actor of a change. The key behind a sign-in link has a name that its user has never seen. */
export const actorInWords = (actor: string): string =>
  browserSince(actor.replace(/^key (\S+).*/, "$1")) ? "a browser (sign-in link)" : actor;

export const count = (n: number): string => n.toLocaleString("en-GB");
export function some(n: number, one: string, many = `${one}s`): string {
  return `${count(n)} ${n === 1 ? one : many}`;
}
const WORDS = ["No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine", "Ten"];
/** `Two systems`, at the beginning of a sentence. */
export const Some = (n: number, one: string, many = `${one}s`): string =>
  `${WORDS[n] ?? count(n)} ${n === 1 ? one : many}`;
export const listed = (all: string[], most = 4): string => {
  const shown = all.slice(0, most);
  const rest = all.length - shown.length;
  if (rest > 0) return `${shown.join(", ")} and ${rest} more`;
  return shown.length < 2 ? shown.join("") : `${shown.slice(0, -1).join(", ")} and ${shown.at(-1)}`;
};
const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
/** Why a new system cannot have this name. */
export const nameFault = (name: string, systems: { name: string }[]): string | undefined =>
  systems.some((one) => one.name === name)
    ? `System ${name} exists already.`
    : NAME.test(name)
      ? undefined
      : "Use letters, digits, dots and dashes; begin with a letter or digit.";
/** For the beginning of a sentence. What is no word, like `root@n1` or `n2`, is a name and stays as it is. */
export const upper = (text: string): string =>
  /^\S*[\d@]/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1);

/** Splits a text at the words that a search has found in it: the pieces at odd places are matches. */
export function splitAt(text: string, words: string[]): string[] {
  const escaped = words
    .filter(Boolean)
    .sort((a, b) => b.length - a.length)
    .map((word) => word.replace(/[.*+?^${}()|[\]\\]/g, "\\$&"));
  return escaped.length ? text.split(new RegExp(`(${escaped.join("|")})`, "i")) : [text];
}

export interface TextPart {
  text: string;
  /** It stood between backticks. */
  isCode?: boolean;
}
/** Splits a message into text and code. */
export const partsOf = (text: string): TextPart[] =>
  text.split("`").map((part, at) => (at % 2 ? { text: part, isCode: true } : { text: part }));

/** The time zone of this browser, like `Europe/Oslo`. */
export const ownTimeZone = (): string => Intl.DateTimeFormat().resolvedOptions().timeZone;
