//! Smooth downscaling of a guest's screen. Browsers shrink a canvas by sampling it, which drops rows of pixels.

/** Above this scale, the browser's own sampling is good enough. */
const SCALE_MAX = 0.75;
const FRAME_MS = 80;

function scale(from: HTMLCanvasElement, to: HTMLCanvasElement, width: number, height: number): void {
  if (to.width !== width || to.height !== height) Object.assign(to, { width, height });
  const pen = to.getContext("2d")!;
  pen.imageSmoothingQuality = "medium";
  pen.drawImage(from, 0, 0, width, height);
}

/** Covers the canvas in `box` with a smoothly scaled copy while it is shown much smaller than it is. Returns the function that ends this. */
export function smoothScreen(box: HTMLElement): () => void {
  const copy = Object.assign(document.createElement("canvas"), { className: "tty-smooth", hidden: true });
  const larger = document.createElement("canvas");
  const area = box.parentElement!;
  area.append(copy);
  const draw = () => {
    const source = box.querySelector("canvas");
    const shown = source?.getBoundingClientRect();
    const [width, height] = [shown?.width ?? 0, shown?.height ?? 0].map((length) =>
      Math.round(length * devicePixelRatio),
    ) as [number, number];
    copy.hidden = document.hidden || !source || !width || !height || width > source.width * SCALE_MAX;
    if (copy.hidden || !source || !shown) return;
    const origin = area.getBoundingClientRect();
    Object.assign(copy.style, {
      left: `${shown.left - origin.left}px`,
      top: `${shown.top - origin.top}px`,
      width: `${shown.width}px`,
      height: `${shown.height}px`,
    });
    // Only halving weighs all pixels alike, so the picture is first enlarged to twice or four times the final size.
    const factor = 2 ** Math.ceil(Math.log2(source.width / width));
    scale(source, larger, width * factor, height * factor);
    scale(larger, copy, width, height);
  };
  const timer = setInterval(draw, FRAME_MS);
  return () => {
    clearInterval(timer);
    copy.remove();
  };
}
