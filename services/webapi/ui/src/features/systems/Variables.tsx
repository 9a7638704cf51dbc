//! The environment variables of a container. Their values are often passwords, so they are hidden until “Show”.

import { useState } from "react";

export function Variables({ variables }: { variables: Record<string, string> }) {
  const [isShown, setShown] = useState(false);
  const text = Object.entries(variables)
    .map(([name, value]) => (isShown ? `${name}=${value}` : name))
    .join(", ");
  return (
    <span className="row">
      <span className="ell" title={text}>
        {text}
      </span>
      <button type="button" className="btn quiet s" onClick={() => setShown(!isShown)}>
        {isShown ? "Hide" : "Show"}
      </button>
    </span>
  );
}
