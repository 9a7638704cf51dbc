//! A command in a box. Lines break between its words, not at their hyphens.

import { Fragment } from "react";

/** A longer word may be wider than a panel. */
const WORD_MAX = 30;

export const Cmd = ({ text }: { text: string }) => (
  <code className="cmd">
    {text.split(" ").map((word, at) => (
      <Fragment key={at}>
        {at > 0 && " "}
        {word.includes("-") && word.length <= WORD_MAX && !word.includes("\n") ? (
          <span className="taken">{word}</span>
        ) : (
          word
        )}
      </Fragment>
    ))}
  </code>
);
