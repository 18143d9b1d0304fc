// Builds and updates elements. Strings only ever become text nodes, so names can't inject markup.

export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === false || value == null) continue;
    if (name === "style") element.style.cssText = value; // the CSP forbids style attributes
    else element.setAttribute(name, value === true ? "" : value);
  }
  if (classes.length) element.classList.add(...classes);
  element.append(...present(children));
  return element;
}

function present(children) {
  return children.flat(Infinity).filter((child) => child !== false && child != null && child !== "");
}

// Changes `parent` in place, so that focus, selection and scroll positions survive an update.
export function update(parent, ...children) {
  const wanted = present(children).map((child) => (child instanceof Node ? child : new Text(child)));
  const keyOf = (node) => node.dataset?.key;
  const keys = new Set(wanted.map(keyOf));
  const keyed = new Map();
  for (const node of [...parent.childNodes].filter(keyOf)) {
    if (keys.has(keyOf(node))) keyed.set(keyOf(node), node);
    else node.remove();
  }
  wanted.forEach((node, index) => {
    const here = parent.childNodes[index] ?? null;
    const old = keyOf(node) ? keyed.get(keyOf(node)) : here && !keyOf(here) && here;
    keyed.delete(keyOf(node));
    if (!old || old.nodeName !== node.nodeName) return parent.insertBefore(node, here);
    if (old !== here) parent.insertBefore(old, here);
    if (!old.isEqualNode(node)) copy(node, old);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function copy(from, to) {
  if (from.nodeType === Node.TEXT_NODE) {
    to.data = from.data;
    return;
  }
  for (const name of to.getAttributeNames()) if (!from.hasAttribute(name)) to.removeAttribute(name);
  for (const { name, value } of from.attributes) {
    if (to.getAttribute(name) === value) continue;
    if (name === "style") to.style.cssText = from.style.cssText;
    else to.setAttribute(name, value);
  }
  update(to, ...from.childNodes);
}

// Every space but a single one between two words is marked, so that names which differ in them look different.
const ODD_SPACES = /(^\s+|\s+$|\s{2,}|[^\S ])/;
// Backticks mark a command or an option. Any others belong to a name.
const CODE = /`((?:incumbent|--)[\w ./=-]*)`/;
const marked = (text, pattern, selector) => text.split(pattern).map((part, index) => (index % 2 ? h(selector, null, part) : part));

export const named = (text) => h("span.name", null, typeof text === "string" ? marked(text, ODD_SPACES, "span.space") : text);

// `command` is one with users' names in it, which only the server can tell apart from the text around it.
export function prose(text, command) {
  const parts = command ? text.split(`\`${command}\``) : [text];
  return parts.map((part, index) => [index > 0 && h("code", null, command), marked(part, CODE, "code")]);
}

export const pill = (tone, text) => h(`span.pill.${tone}`, null, text);
export const number = (value) => value.toLocaleString("en");
export const plural = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

export function card(title, tools, ...content) {
  const head = h("div.card-head", null, h("h2", null, title), tools);
  return h("section.card", { "data-key": title }, head, content);
}

// Each row is [key, ...cells]. On a narrow screen a row becomes a block with labelled values.
export function table(headings, rows) {
  const cell = (content, index) => h("td", { "data-label": headings[index] }, h("div", null, content));
  return h("table", null,
    h("thead", null, h("tr", null, headings.map((text) => h("th", { scope: "col" }, text)))),
    h("tbody", null, rows.map(([key, ...cells]) => h("tr", { "data-key": key }, cells.map(cell)))));
}

export function duration(ms) {
  const s = ms < 59950 ? Math.max(0, ms) / 1000 : Math.round(ms / 1000);
  const two = (big, bigUnit, small, smallUnit) =>
    `${Math.floor(big)} ${bigUnit}` + (small >= 1 ? ` ${Math.floor(small)} ${smallUnit}` : "");
  if (s < 1) return `${Math.round(s * 1000)} ms`;
  if (s < 60) return `${s.toFixed(1)} s`;
  if (s < 3600) return two(s / 60, "min", s % 60, "s");
  if (s < 86400) return two(s / 3600, "h", (s % 3600) / 60, "min");
  return two(s / 86400, "d", (s % 86400) / 3600, "h");
}

// A duration of which only the bounds are known. They are rounded outwards, so the range contains the truth.
export function range(least, most) {
  if (least >= most) return duration(most);
  const step = (ms) => (ms < 1000 ? 1 : ms < 60e3 ? 100 : ms < 3600e3 ? 1000 : ms < 86400e3 ? 60e3 : 3600e3);
  const low = duration(Math.floor(least / step(least)) * step(least));
  const high = duration(Math.ceil(most / step(most)) * step(most));
  if (least <= 0) return `0–${high}`;
  const unit = high.match(/^[\d.]+( \w+)$/)?.[1];
  return unit && low.split(" ").length === 2 && low.endsWith(unit) ? `${low.split(" ")[0]}–${high}` : `${low} – ${high}`;
}

export const age = (ms) => (ms < 60e3 ? `${Math.floor(Math.max(0, ms) / 1000)} s` : duration(ms));

// The browser's time zone, such as "UTC" or "UTC+5:30". The commands print UTC.
export function zoneAt(ms) {
  const east = -new Date(ms).getTimezoneOffset();
  if (east === 0) return "UTC";
  const hours = Math.floor(Math.abs(east) / 60);
  const minutes = Math.abs(east) % 60;
  return `UTC${east > 0 ? "+" : "-"}${hours}${minutes ? `:${minutes}` : ""}`;
}

export function clock(ms) {
  const date = new Date(ms);
  const time = `${date.toLocaleTimeString("en-GB")} ${zoneAt(ms)}`;
  if (date.toDateString() === new Date().toDateString()) return time;
  return `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${time}`;
}
