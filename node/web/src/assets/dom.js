// Builds and updates the page. Strings only ever become text nodes or attribute values, never markup.

const SVG_TAGS = new Set(["svg", "path", "rect"]);
const isAbsent = (value) => value == null || value === false;

/** Creates an element from "tag.class.class", optional attributes, and children. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (!isAbsent(value)) element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter((child) => !isAbsent(child)));
  return element;
}

/**
 * Makes `live` equal to `wanted` in place, which keeps focus, selection and scroll positions.
 * An element with `data-slot` keeps its content for as long as that value stays the same.
 * One with `data-key` never turns into that of another key, so a click that has begun on one row cannot end on another.
 */
export function patch(live, wanted) {
  if (live.nodeName !== wanted.nodeName || ["slot", "key"].some((name) => live.dataset?.[name] !== wanted.dataset?.[name])) {
    live.replaceWith(wanted);
  } else if (live.nodeType === Node.TEXT_NODE) {
    if (live.data !== wanted.data) live.data = wanted.data;
  } else if (!live.dataset.slot) {
    for (const name of live.getAttributeNames()) {
      if (!wanted.hasAttribute(name)) live.removeAttribute(name);
    }
    for (const { name, value } of wanted.attributes) {
      if (live.getAttribute(name) !== value) live.setAttribute(name, value);
    }
    const children = [...wanted.childNodes];
    while (live.childNodes.length > children.length) live.lastChild.remove();
    children.forEach((child, at) => (live.childNodes[at] ? patch(live.childNodes[at], child) : live.append(child)));
  }
}
