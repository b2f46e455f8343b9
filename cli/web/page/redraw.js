// Lets any module ask for the page to be drawn again, at most once a frame.

let draw = () => {};
let requested = false;

/** @param {() => void} callback */
export function onRedraw(callback) {
  draw = callback;
}

export function redraw() {
  if (requested) return;
  requested = true;
  requestAnimationFrame(() => {
    requested = false;
    draw();
  });
}

/**
 * Tracks the size of one element, for drawings in pixels: text in them must not scale.
 * @returns {{ width: number, height: number, observe: (element: Element) => void }} Both are 0 until it is shown.
 */
export function measured() {
  /** @type {Element | undefined} */
  let current;
  const observer = new ResizeObserver(([{ contentRect }]) => {
    Object.assign(size, { width: contentRect.width, height: contentRect.height });
    redraw();
  });
  /** @param {Element} element */
  const observe = (element) => {
    if (element === current) return;
    observer.disconnect();
    observer.observe((current = element));
  };
  const size = { width: 0, height: 0, observe };
  return size;
}
