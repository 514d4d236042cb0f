// One chart of lines over time, with axes. It is drawn in the pixels that it has, so its text keeps its size.

import { h, s } from './dom.js';
import { bytes, count, rate, seconds } from './format.js';

const HEIGHT = 150;
const [LEFT, RIGHT, TOP, BOTTOM] = [66, 12, 10, 24];
const COLOURS = 8;
// Seconds between two marks of the time axis.
const STRIDES = [10, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200];

// `least` is the top of an axis whose values are all smaller.
export const UNITS = {
  count: { text: value => (Number.isInteger(value) ? count(value) : rate(value)), least: 1, isWhole: true },
  rate: { text: value => `${rate(value)}/s`, least: 0.1 },
  cores: { text: rate, least: 0.01 },
  seconds: { text: seconds, least: 1e-5 },
  latency: { text: seconds, isLogarithmic: true },
  bytes: { text: bytes, least: 1024, isBinary: true },
  bandwidth: { text: value => `${bytes(value)}/s`, least: 1024, isBinary: true },
};

// Round values from zero to the first one that is not below `most`.
function marks(most, { least, isWhole, isBinary }) {
  const top = Math.max(most, least);
  const scale = isBinary ? 1024 ** Math.floor(Math.log2(top) / 10) : 1;
  const raw = Math.max(top / scale / 4, isWhole ? 1 : 0);
  const power = 10 ** Math.floor(Math.log10(raw));
  const stride = scale * power * [1, 2, 5, 10].find(factor => factor * power >= raw * (1 - 1e-9));
  return Array.from({ length: Math.ceil(top / stride - 1e-9) + 1 }, (_, i) => Number((i * stride).toPrecision(12)));
}

// Powers of ten around the values. On a linear axis, one slow statement would flatten the rest of the day.
function decades(values) {
  const powers = values.filter(value => value > 0).map(Math.log10);
  if (powers.length === 0) return [1e-3, 1e-2];
  const low = Math.floor(powers.reduce((a, b) => Math.min(a, b)));
  const high = Math.floor(powers.reduce((a, b) => Math.max(a, b))) + 1;
  return Array.from({ length: high - low + 1 }, (_, i) => Number(`1e${low + i}`));
}

// Times are seconds since 1970, and are shown in the browser's time zone.
export const clock = (time, hasSeconds) =>
  new Date(time * 1000).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit', second: hasSeconds ? '2-digit' : undefined });
export const day = time => new Date(time * 1000).toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric', month: 'short' });

function times({ from, until }, room) {
  const stride = STRIDES.find(stride => (stride / (until - from)) * room >= (stride < 60 ? 72 : 52)) ?? STRIDES.at(-1);
  const zone = new Date(from * 1000).getTimezoneOffset() * 60;
  const all = [];
  for (let time = Math.ceil((from - zone) / stride) * stride + zone; time <= until; time += stride) {
    all.push([time, clock(time, stride < 60)]);
  }
  return all;
}

// The stretches of steps for which `holds` is true, as their first step and the one after their last.
function stretches(values, holds) {
  const all = [];
  values.forEach((value, i) => {
    if (!holds(value)) return;
    if (all.at(-1)?.[1] === i) all.at(-1)[1]++;
    else all.push([i, i + 1]);
  });
  return all;
}

// `lines` are { name, values, colour }. `span` is { from, until, step_seconds }, and `up` is 0 in steps without a sample.
// `cursor` is { at, anchor, move, press, release }: the step under the pointer, the one at which a drag began, and handlers.
export function plot({ title, about, unit, lines, span, up, width, cursor }) {
  const room = width - LEFT - RIGHT;
  const x = time => LEFT + ((Math.min(time, span.until) - span.from) / (span.until - span.from)) * room;
  const edge = step => x(span.from + step * span.step_seconds);
  const middle = step => (edge(step) + edge(step + 1)) / 2;
  const all = lines.flatMap(line => line.values);
  const levels = unit.isLogarithmic ? decades(all) : marks(all.reduce((most, value) => Math.max(most, value), 0), unit);
  const height = value => (unit.isLogarithmic ? Math.log10(value / levels[0]) : value);
  const floor = HEIGHT - BOTTOM;
  const y = value => floor - (height(value) / height(levels.at(-1))) * (floor - TOP);
  const band = (first, end, kind) => s('rect', { class: kind, x: edge(first), width: edge(end) - edge(first), y: TOP, height: floor - TOP });
  // A line ends at a missing value. A value between two gaps is a dot.
  const path = values => stretches(values, value => value !== null).map(([first, end]) =>
    `M${values.slice(first, end).map((value, i) => `${middle(first + i).toFixed(1)} ${y(value).toFixed(1)}`).join('L')}h0`).join('');
  const colour = line => `c${line.colour % COLOURS}`;
  const last = up.length - 1;
  const stepOf = event => {
    const box = event.currentTarget.getBoundingClientRect();
    const share = (((event.clientX - box.left) * width) / box.width - LEFT) / room;
    return Math.max(0, Math.min(last, Math.floor((share * (span.until - span.from)) / span.step_seconds)));
  };
  const at = Math.min(cursor.at ?? last, last);
  const isPointed = cursor.at !== null;
  const value = line => (line.values[at] === null ? 'no data' : unit.text(line.values[at]));
  return h('figure', { class: 'chart' },
    h('figcaption', null, h('strong', null, title), h('span', { class: 'soft' }, isPointed ? clock(span.from + at * span.step_seconds, true) : about)),
    s('svg', {
      viewBox: `0 0 ${width} ${HEIGHT}`,
      role: 'img',
      tabindex: 0,
      'aria-label': `${title}: ${lines.map(line => `${line.name} ${value(line)}`).join(', ')}`,
      onpointermove: event => cursor.move(stepOf(event)),
      onpointerdown(event) {
        event.currentTarget.setPointerCapture(event.pointerId);
        cursor.press(stepOf(event), event.pointerType === 'mouse');
      },
      onpointerup: () => cursor.release(),
      // A finger leaves whenever it is lifted, and its values stay.
      onpointerleave: event => { if (event.pointerType === 'mouse') cursor.move(null); },
      onkeydown(event) {
        const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
        if (by) cursor.move(Math.max(0, Math.min(last, at + by)));
      },
    },
    s('g', null, stretches(up, nodes => nodes === 0).map(([first, end]) => band(first, end, 'gap'))),
    s('g', null, levels.map(level => [
      s('line', { class: 'axis', x1: LEFT, x2: width - RIGHT, y1: y(level), y2: y(level) }),
      s('text', { class: 'soft', x: LEFT - 6, y: y(level) + 4, 'text-anchor': 'end' }, level ? unit.text(level).replace(/\.0+\b|(\.\d*[1-9])0+\b/, '$1') : '0'),
    ])),
    s('g', null, times(span, room).map(([time, text]) => [
      s('line', { class: 'axis', x1: x(time), x2: x(time), y1: TOP, y2: floor + 4 }),
      x(time) < width - 3.2 * text.length && s('text', { class: 'soft', x: x(time), y: HEIGHT - 6, 'text-anchor': 'middle' }, text),
    ])),
    s('g', null, lines.map(line => s('path', { class: `line ${colour(line)}`, d: path(line.values) }))),
    s('g', null, isPointed && [
      cursor.anchor !== null && band(Math.min(cursor.anchor, at), Math.max(cursor.anchor, at) + 1, 'chosen'),
      s('line', { class: 'cursor', x1: middle(at), x2: middle(at), y1: TOP, y2: floor }),
      lines.map(line => line.values[at] !== null && s('circle', { class: colour(line), cx: middle(at), cy: y(line.values[at]), r: 3 })),
    ])),
    h('ul', { class: 'legend' }, lines.map(line => h('li', null, h('i', { class: colour(line) }), `${line.name} `, h('b', null, value(line))))));
}
