// Elements from data. Text becomes text nodes and attributes, never markup: whatever users write into a statement or a name shows
// as it is.

const SVG = 'http://www.w3.org/2000/svg';

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith('on')) node[name] = value;
    else if (name === 'style') Object.assign(node.style, value);
    else node.setAttribute(name, value === true ? '' : value);
  }
  for (const child of children.flat(Infinity)) {
    if (child !== null && child !== undefined && child !== false) node.append(child);
  }
  return node;
}

export const h = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);
export const s = (tag, attributes, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

const HANDLERS = ['onclick', 'oninput', 'onchange', 'onkeydown', 'onpointerdown', 'onpointermove', 'onpointerup', 'onpointerleave'];

// Makes `old` like `next` and keeps what is the same, so that focus, selections and scrolling outlive an update.
export function morph(old, next) {
  if (old.nodeType !== next.nodeType || old.nodeName !== next.nodeName) return old.replaceWith(next);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!next.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    // The reader opens and closes details. The content security policy lets a style be set only as a property.
    if (name === 'open' || old.getAttribute(name) === value) continue;
    if (name === 'style') old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  for (const name of HANDLERS) old[name] = next[name];
  morphChildren(old, [...next.childNodes]);
}

export function morphChildren(parent, next) {
  const old = [...parent.childNodes];
  next.forEach((node, i) => (i < old.length ? morph(old[i], node) : parent.append(node)));
  old.slice(next.length).forEach(node => node.remove());
}

const content = value => (value === '' || value === null || value === undefined || value === false ? null : h('div', null, value));

// A table whose rows become cards on a narrow screen. A column is { name, of: row => content, kind }, where the kind is a class.
export function table(columns, rows, nothing) {
  if (rows.length === 0) return h('p', { class: 'note' }, nothing);
  const cell = (row, { name, of, kind }, i) =>
    h(i === 0 ? 'th' : 'td', { class: kind, 'data-label': name, scope: i === 0 ? 'row' : undefined }, content(of(row)));
  return h('div', { class: 'scroll' }, h('table', { class: 'cards' },
    h('thead', null, h('tr', null, columns.map(({ name, kind }) => h('th', { class: kind, scope: 'col' }, name)))),
    h('tbody', null, rows.map(row => h('tr', null, columns.map((column, i) => cell(row, column, i)))))));
}

export const section = (title, words, ...children) => h('section', null, h('h2', null, title), words && h('p', null, words), children);

// `options` are pairs of a value and its words.
export const chooser = (label, options, chosen, choose) => h('label', null, `${label} `,
  h('select', { onchange: event => choose(event.target.value) }, options.map(([value, words]) => h('option', { value, selected: value === chosen }, words))));

export const finder = (text, find) => h('label', null, 'Find ', h('input', { type: 'search', value: text, oninput: event => find(event.target.value) }));

// What a page can't get is said in words.
export function missing(what, error) {
  const waits = error.waitsFor && ` Waiting for: ${error.waitsFor}.`;
  return h('p', { class: 'missing', role: 'status' }, `${what} can't be shown: ${error.message}.`, waits,
    error.status === 401 && [' ', h('a', { href: '/api/v1/sessions' }, 'Log in'), ', and come back.']);
}

const warning = text => h('p', { class: 'missing', role: 'status' }, `Warning: ${text}.`);

// The section of a view with its warnings, or why it is not there.
export const shown = (data, what, show) =>
  (data.error ? missing(what, data.error) : [h('div', { class: 'notes' }, data.warnings?.map(warning)), show(data.rows)]);

// `limit` is where a share becomes a warning.
export const meter = (share, text, limit = 2) => [
  h('span', { class: share > limit ? 'meter full' : 'meter', 'aria-hidden': 'true' },
    h('i', { style: { width: `${Math.round(100 * Math.min(1, Math.max(0, share)))}%` } })),
  text,
];

export function statement(text) {
  const short = text.length > 120 || text.includes('\n');
  return short ? h('details', { class: 'statement' }, h('summary', { class: 'code' }, text)) : h('code', null, text);
}
