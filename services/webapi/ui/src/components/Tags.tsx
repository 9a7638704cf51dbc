//! Tags and description of an object, changed in place.

import { IconNote, IconPencil, IconX } from "@tabler/icons-react";
import { useEffect, useState } from "react";
import { change } from "../api/actions";
import type { Resource } from "../api/resource";
import type { Kind, Patch, Spec } from "../api/schema";
import { useAt } from "../lib/at";
import { notesOf, tagPatch, tagWords } from "../lib/tags";
import { isTyping, useObstacle, useRun } from "./ActionButton";
import { Marked } from "./basics";

/** `hasKey`: Shift T adds a tag. */
export function Tags({ resource, hasKey }: { resource: Resource; hasKey?: boolean }) {
  const [edited, setEdited] = useState<"tag" | "description">();
  const { busy, refused, run } = useRun(() => setEdited(undefined));
  const [at, obstacle] = [useAt(), useObstacle()];
  const isFixed = at !== undefined || !!obstacle(change(resource, {}));
  const { description, tags } = notesOf(resource);
  const save = (notes: Patch<Pick<Spec<Kind>, "notes">>) => void run(change(resource, notes));
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (!hasKey || isFixed || event.key !== "T" || event.ctrlKey || event.metaKey || event.altKey || isTyping(event))
        return;
      event.preventDefault();
      setEdited("tag");
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [hasKey, isFixed]);
  const words = tagWords(resource);
  if (isFixed && !words.length && !description) return null;
  const close = () => setEdited(undefined);
  return (
    <div className="row wrap tags">
      {Object.keys(tags).map((name, at) => (
        <span key={name} className="tag">
          {words[at]}
          {!isFixed && (
            <button
              type="button"
              aria-label={`Remove tag ${name}`}
              disabled={busy}
              onClick={() => save({ notes: { tags: { [name]: null } } })}
            >
              <IconX size={11} stroke={2} />
            </button>
          )}
        </span>
      ))}
      {edited === "tag" ? (
        <Entry
          label="New tag"
          hint="prod or rack=12"
          value=""
          save={(text) => (text ? save(tagPatch(text)) : close())}
          close={close}
        />
      ) : (
        !isFixed && (
          <button type="button" className="tag add" onClick={() => setEdited("tag")}>
            + tag
          </button>
        )
      )}
      {edited === "description" ? (
        <Entry
          label="Description"
          hint="What others should know"
          value={description}
          save={(text) => (text === description ? close() : save({ notes: { description: text || null } }))}
          close={close}
        />
      ) : (
        (description || !isFixed) && (
          <span className="row s2 wrapped">
            {description && <IconNote size={15} stroke={1.75} className="icon s3" />} {description}
            {!isFixed && (
              <button
                type="button"
                className="s3"
                aria-label="Edit description"
                title="Edit description"
                onClick={() => setEdited("description")}
              >
                {description ? <IconPencil size={14} stroke={1.75} /> : <span className="tag add">+ description</span>}
              </button>
            )}
          </span>
        )
      )}
      {refused && (
        <span className="refused" role="alert">
          {refused}
        </span>
      )}
    </div>
  );
}

interface EntryProps {
  label: string;
  hint: string;
  value: string;
  save: (text: string) => void;
  close: () => void;
}

/** A text field in the line: Enter saves, Escape cancels. */
function Entry({ label, hint, value, save, close }: EntryProps) {
  const [text, setText] = useState(value);
  const onKey = (event: React.KeyboardEvent) => {
    if (event.key === "Enter") save(text.trim());
    else if (event.key === "Escape") close();
    else return;
    event.preventDefault();
    event.stopPropagation();
  };
  return (
    <input
      autoFocus
      aria-label={label}
      placeholder={hint}
      value={text}
      size={Math.max(16, text.length)}
      onChange={(event) => setText(event.target.value)}
      onKeyDown={onKey}
      spellCheck={false}
      autoComplete="off"
    />
  );
}

/** The tags in a list. */
export const TagList = ({ resource, words = [] }: { resource: Resource; words?: string[] }) =>
  tagWords(resource).map((word) => (
    <span key={word} className="tag">
      <Marked text={word} words={words} />
    </span>
  ));
