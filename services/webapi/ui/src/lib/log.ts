//! Lines of logs: services of ACP write JSON, guests and programs plain text.

export interface LogEntry {
  ms: number;
  level: string;
  message: string;
  fields: Record<string, unknown>;
}

/** Reads a line of a service; `undefined`: it is plain text. */
export function readLine(line: string): LogEntry | undefined {
  if (!line.startsWith("{")) return undefined;
  try {
    const { timestamp, level, message, target: _module, span: _span, ...fields } = JSON.parse(line);
    return message && timestamp
      ? { ms: Date.parse(timestamp), level: String(level), message: String(message), fields }
      : undefined;
  } catch {
    return undefined;
  }
}

const PROBLEM =
  /\b(?:warn(?:ing)?|err(?:or)?|fail(?:ed|ure)?|fatal|crit(?:ical)?|panic|exception|segfault|timed out)\b/i;
/** Whether a line reports a problem, by its level or by the words that programs use for it. */
export function isProblem(line: string): boolean {
  const entry = readLine(line);
  return entry ? ["WARN", "ERROR"].includes(entry.level) : PROBLEM.test(line);
}

/** Clocks are rounded, and the last lines of a job follow its end. */
const AROUND_MS = 500;
/** The entries of a service's log that belong to a job: those with its id, and those about its object while it ran. */
export function entriesOfJob(
  lines: string[],
  uid: string,
  object: string,
  start: number,
  end: number | null = null,
): LogEntry[] {
  return lines.flatMap((line) => {
    const entry = readLine(line);
    if (!entry) return [];
    const isMeanwhile = entry.ms >= start - AROUND_MS && entry.ms <= (end ?? Infinity) + AROUND_MS;
    const { job, verb: _verb, object: _object, step, ...fields } = entry.fields;
    const isOwn = job === uid || (isMeanwhile && !job && Object.values(entry.fields).includes(object));
    return isOwn ? [{ ...entry, message: String(step ?? entry.message), fields }] : [];
  });
}

const STAMP = /^\[?(\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?)(Z|[+-]\d\d:?\d\d)?\]?\s+/;
/** Splits a line of plain text into the time that its program has written at its beginning, and the rest. */
export function splitStamp(line: string): [stamp: string, text: string] {
  const [all, time = "", zone] = STAMP.exec(line) ?? [];
  if (!all) return ["", line];
  const ms = zone ? Date.parse(time.replaceAll("/", "-").replace(" ", "T").replace(",", ".") + zone) : NaN;
  // Without a zone, the time cannot be converted. Other days keep their date.
  const isToday = new Date(ms).toDateString() === new Date().toDateString();
  return [isToday ? new Date(ms).toLocaleTimeString("en-GB") : all.trim(), line.slice(all.length)];
}
/** A line with a short form of its time, for narrow places. */
export const shortened = (line: string): string => splitStamp(line).filter(Boolean).join(" ");
