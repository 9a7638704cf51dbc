//! Lines of a log. The list stays at its end while new lines arrive, unless somebody has scrolled up.

import { useEffect, useRef } from "react";
import { plain, utc } from "../lib/format";
import { isProblem, type LogEntry, readLine, splitStamp } from "../lib/log";
import { Marked } from "./basics";

/** `isMarked`: lines that report a problem are highlighted. */
export function LogLines({ lines, isMarked, search = "" }: { lines: string[]; isMarked?: boolean; search?: string }) {
  const list = useRef<HTMLOListElement>(null);
  const isAtEnd = useRef(true);
  // biome-ignore lint/correctness/useExhaustiveDependencies: new lines move the end of the list
  useEffect(() => {
    if (list.current && isAtEnd.current) list.current.scrollTop = list.current.scrollHeight;
  }, [lines]);
  return (
    <ol
      ref={list}
      className="log"
      tabIndex={0}
      aria-label="Log"
      onScroll={({ currentTarget: box }) =>
        (isAtEnd.current = box.scrollHeight - box.scrollTop - box.clientHeight < 20)
      }
    >
      {lines.map((line, at) => {
        const entry = readLine(line);
        return (
          <li key={at} title={entry && utc(entry.ms)} data-problem={(isMarked && isProblem(line)) || undefined}>
            {entry ? <Entry entry={entry} /> : <Plain line={plain(line)} search={search} />}
          </li>
        );
      })}
    </ol>
  );
}

function Plain({ line, search }: { line: string; search: string }) {
  const [stamp, text] = splitStamp(line);
  return (
    <>
      {stamp && <span className="stamp">{stamp} </span>}
      <Marked text={text} words={[search]} />
    </>
  );
}

/** Time, message and fields of an entry. */
export function Entry({ entry: { ms, level, message, fields } }: { entry: LogEntry }) {
  const colour = { ERROR: "bad", WARN: "warn" }[level] ?? "";
  return (
    <>
      <time className="s3">{new Date(ms).toLocaleTimeString("en-GB")}</time> <b className={colour}>{message}</b>{" "}
      {Object.entries(fields).map(([key, value]) => (
        <span key={key}>
          <span className="s3">{key}</span> {typeof value === "string" ? value : JSON.stringify(value)}{" "}
        </span>
      ))}
    </>
  );
}
