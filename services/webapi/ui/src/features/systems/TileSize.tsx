//! The size of the tiles on the wall of screens, which the browser keeps.

import { useLocalStorage } from "@mantine/hooks";

/** Widths of a tile in pixels. */
const SIZES = [150, 210, 300, 420];
/** Widths of the pictures in them. */
const PICTURES = [320, 320, 640, 640];

export function useTileSize() {
  const [size, set] = useLocalStorage({ key: "acp.tiles", defaultValue: 1, getInitialValueInEffect: false });
  const at = Math.max(0, Math.min(SIZES.length - 1, size));
  return { width: SIZES[at]!, picture: PICTURES[at]!, at, set };
}

export function TileSize() {
  const { at, set } = useTileSize();
  return (
    <input
      type="range"
      className="optional"
      aria-label="Size of the tiles"
      title="Size of the tiles: + and -"
      min={0}
      max={SIZES.length - 1}
      value={at}
      onChange={(event) => set(Number(event.target.value))}
    />
  );
}
