// An expression for Chromium: the texts of the page whose contrast is below the 4.5 that WCAG 2 asks for at level AA.

(() => {
  const canvas = /** @type {OffscreenCanvasRenderingContext2D} */ (new OffscreenCanvas(1, 1).getContext("2d"));

  /** The relative luminance after a CSS colour is painted over the earlier ones. @param {string} colour */
  function paint(colour) {
    canvas.fillStyle = colour;
    canvas.fillRect(0, 0, 1, 1);
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data]
      .map((byte) => byte / 255)
      .map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  }

  /** @param {Element} element @returns {number} */
  function paintBackground(element) {
    if (element.parentElement) paintBackground(element.parentElement);
    else paint("white");
    return paint(getComputedStyle(element).backgroundColor);
  }

  const faint = [...document.querySelectorAll("body *:not(svg *)")].flatMap((element) => {
    const text = [...element.childNodes].find((node) => node instanceof Text && node.data.trim())?.textContent;
    if (!text || !element.checkVisibility()) return [];
    const both = [paintBackground(element), paint(getComputedStyle(element).color)];
    const ratio = (Math.max(...both) + 0.05) / (Math.min(...both) + 0.05);
    return ratio < 4.5 ? [`${ratio.toFixed(2)} for ${element.localName}.${element.className}: ${text.slice(0, 40)}`] : [];
  });
  return [...new Set(faint)];
})();
