//! Smooth downscaling of a guest's screen. Browsers shrink a canvas by sampling it, which drops rows of pixels.

/** Above this scale, the browser's own sampling is good enough. */
const SCALE_MAX = 0.75;
const FRAME_MS = 80;

/** Covers the canvas in `box` with a smoothly scaled copy while it is shown much smaller than it is. Returns the function that ends this. */
export function smoothScreen(box: HTMLElement): () => void {
  const copy = Object.assign(document.createElement("canvas"), { className: "tty-smooth", hidden: true });
  const area = box.parentElement!;
  area.append(copy);
  const draw = () => {
    const source = box.querySelector("canvas");
    const shown = source?.getBoundingClientRect();
    const [width, height] = [shown?.width ?? 0, shown?.height ?? 0].map((length) => Math.round(length * devicePixelRatio)) as [number, number];
    copy.hidden = document.hidden || !source || !width || !height || width > source.width * SCALE_MAX;
    if (copy.hidden || !source || !shown) return;
    const origin = area.getBoundingClientRect();
    Object.assign(copy.style, { left: `${shown.left - origin.left}px`, top: `${shown.top - origin.top}px`, width: `${shown.width}px`, height: `${shown.height}px` });
    if (copy.width !== width || copy.height !== height) Object.assign(copy, { width, height });
    const pen = copy.getContext("2d")!;
    pen.imageSmoothingQuality = "high";
    pen.drawImage(source, 0, 0, width, height);
  };
  const timer = setInterval(draw, FRAME_MS);
  return () => {
    clearInterval(timer);
    copy.remove();
  };
}
