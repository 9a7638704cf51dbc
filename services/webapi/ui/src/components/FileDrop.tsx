//! Makes the whole window the target for a file that is dragged over it.

import { IconUpload } from "@tabler/icons-react";
import { useEffect, useEffectEvent, useState } from "react";
import { createPortal } from "react-dom";

/** Without `take`, files are refused: otherwise the browser would leave the page and show the file. */
export function FileDrop({ title, take }: { title: string; take?: (file: File) => void }) {
  const [isOver, setOver] = useState(false);
  const handle = useEffectEvent((event: DragEvent) => {
    const data = event.dataTransfer;
    if (!data?.types.includes("Files")) return;
    event.preventDefault();
    if (!take) data.dropEffect = "none";
    setOver(!!take && event.type === "dragover");
    if (event.type === "drop" && data.files[0]) take?.(data.files[0]);
  });
  useEffect(() => {
    const listening = new AbortController();
    for (const type of ["dragover", "drop"] as const)
      addEventListener(type, (event) => handle(event), { signal: listening.signal });
    // The pointer has left the window, or the drag was cancelled.
    addEventListener("dragleave", (event) => event.relatedTarget ?? setOver(false), { signal: listening.signal });
    return () => listening.abort();
  }, []);
  if (!isOver) return null;
  return createPortal(
    <div className="drop say" role="status">
      <IconUpload size={28} stroke={1.75} />
      {title}
    </div>,
    document.body,
  );
}
