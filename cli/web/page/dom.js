// Describes elements as data, and changes the document to match. Strings only ever become text nodes and attribute
// values. Elements are kept where they can be, so focus, selection, scrolling and transitions survive new data.

const SVG = "http://www.w3.org/2000/svg";

/** What each element was last made to match. @type {WeakMap<Node, VNode>} */
const described = new WeakMap();

/**
 * @param {string} selector A tag with classes, as in `span.pill.good`.
 * @param {Record<string, any>} props Attributes, and: `key` identifies the element among its siblings, `on…` are
 *   handlers, `style` has CSS properties, `after` is called with the element after each change.
 * @param {...Child} children
 * @returns {VNode}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const className = [...classes, props.class].flat().filter(Boolean).join(" ");
  return { tag, props: { ...props, class: className || undefined }, children: flatten(children) };
}

/** @param {Child} child @returns {(VNode | string)[]} */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (child === false || child === null || child === undefined || child === "") return [];
  return [typeof child === "number" ? String(child) : child];
}

/** Makes the children of `parent` match. @param {Element} parent @param {Child} content */
export function render(parent, content) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const id = identity(described.get(node) ?? "");
    unused.get(id)?.push(node) ?? unused.set(id, [node]);
  }
  const wanted = flatten(content).map((child) => ({
    child,
    node: unused.get(identity(child))?.shift() ?? create(parent, child),
  }));
  for (const nodes of unused.values()) nodes.forEach((node) => node.remove());
  let next = parent.firstChild;
  for (const { child, node } of wanted) {
    if (node === next) next = node.nextSibling;
    // Unlike inserting, moving keeps the focus.
    else if (node.isConnected && "moveBefore" in parent) parent.moveBefore(node, next);
    else parent.insertBefore(node, next);
    if (typeof child !== "string") update(/** @type {HTMLElement} */ (node), child);
    else if (node.nodeValue !== child) node.nodeValue = child;
  }
}

/** @param {VNode | string} child */
function identity(child) {
  return typeof child === "string" ? "" : `${child.tag} ${child.props.key ?? child.props.class?.split(" ")[0]}`;
}

/** @param {Element} parent @param {VNode | string} child */
function create(parent, child) {
  if (typeof child === "string") return document.createTextNode(child);
  const isSvg = child.tag === "svg" || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
}

/** @param {HTMLElement} element @param {VNode} wanted */
function update(element, wanted) {
  if (described.get(element) === wanted) return;
  const before = described.get(element)?.props ?? {};
  described.set(element, wanted);
  for (const name of Object.keys({ ...before, ...wanted.props })) {
    const value = wanted.props[name];
    if (value === before[name] || name === "key" || name === "after") continue;
    if (name === "style") {
      for (const property of Object.keys({ ...before.style, ...value })) {
        element.style.setProperty(property, value?.[property] ?? "");
      }
    } else if (name.startsWith("on") || name === "value" || name === "selected") {
      // As properties, because the attributes are only defaults once the user has typed or chosen.
      Reflect.set(element, name, value ?? null);
    } else if (value === undefined || value === null || value === false) {
      element.removeAttribute(name);
    } else {
      element.setAttribute(name, value);
    }
  }
  render(element, wanted.children);
  wanted.props.after?.(element);
}
