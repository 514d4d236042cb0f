// What the nodes know of the time: the intervals that their time masters give, where these overlap, and how wide what is left is.

import { h, missing, s, section, table } from './dom.js';
import { count, nanos } from './format.js';

const WIDTH = 560;
const LEFT = 150;
const ROW = 22;

// A round number of nanoseconds for the distance between two marks of the axis.
function stride(range) {
  const raw = range / 2;
  const power = 10 ** Math.floor(Math.log10(raw));
  return power * [1, 2, 5, 10].find(factor => factor * power >= raw);
}

// All intervals of a node on one axis, which is the same for all nodes. 0 is the middle of what the node believes.
function axis(clock, reach) {
  const x = ns => LEFT + ((ns + reach) / (2 * reach)) * (WIDTH - LEFT - 15);
  const bar = (low, high, y, kind) => s('rect', { x: x(low), y, width: Math.max(1.5, x(high) - x(low)), height: 9, class: kind });
  const rows = clock.sources.length + 1;
  const height = rows * ROW + 30;
  const step = stride(reach);
  const marks = [];
  for (let at = -Math.floor(reach / step) * step; at <= reach; at += step) marks.push(at);
  const label = `n${clock.node}: ${clock.sources.filter(source => source.accepted).length} of ${clock.sources.length} sources agree`;
  return s('svg', { viewBox: `0 0 ${WIDTH} ${height}`, role: 'img', 'aria-label': label },
    marks.map(at => [
      s('line', { x1: x(at), x2: x(at), y1: 6, y2: height - 22, class: 'axis' }),
      s('text', { x: x(at), y: height - 7, 'text-anchor': 'middle', class: 'soft' }, at === 0 ? '0' : `${at > 0 ? '+' : '−'}${nanos(Math.abs(at))}`),
    ]),
    s('rect', { x: x(-clock.epsilon_ns), y: 6, width: x(clock.epsilon_ns) - x(-clock.epsilon_ns), height: rows * ROW, class: 'agreed' }),
    clock.sources.map((source, i) => [
      s('text', { x: 10, y: 20 + i * ROW, class: source.accepted ? '' : 'soft' }, source.master),
      bar(source.low_ns, source.high_ns, 11 + i * ROW, source.accepted ? 'accepted' : 'rejected'),
    ]),
    s('text', { x: 10, y: 20 + (rows - 1) * ROW }, `n${clock.node}`),
    bar(-clock.epsilon_ns, clock.epsilon_ns, 11 + (rows - 1) * ROW, 'own'));
}

const PARTS = [['masters', 'the time masters’ own uncertainty'], ['network', 'the round trip to the time masters'], ['drift', 'possible drift since the last poll']];

function epsilon(clock, widest) {
  const part = ([name]) => h('i', { class: name, style: { width: `${(100 * (clock[`epsilon_${name}_ns`] ?? 0)) / widest}%` } });
  return h('div', { class: 'parts' }, PARTS.map(part));
}

const SOURCES = [
  { name: 'master', of: source => h('code', null, source.master) },
  { name: 'state', of: source => source.accepted ? h('span', { class: 'good' }, 'accepted') : h('span', { class: 'bad' }, source.reason || 'rejected') },
  { name: 'round trip', of: source => nanos(source.round_trip_ns), kind: 'num' },
  { name: 'uncertainty', of: source => nanos(source.uncertainty_ns), kind: 'num' },
  { name: 'age of the answer', of: source => nanos(source.age_ns), kind: 'num' },
  { name: 'failed polls', of: source => count(source.failures), kind: 'num' },
];

export const clocks = {
  title: 'Clocks',
  views: [],
  show({ cluster }) {
    if (cluster.error) return [missing('The clocks', cluster.error)];
    const sure = cluster.clocks.filter(clock => clock.epsilon_ns !== null);
    const unsure = cluster.clocks.filter(clock => clock.epsilon_ns === null);
    const widest = Math.max(1, ...sure.map(clock => clock.epsilon_ns));
    const accepted = sure.flatMap(clock => clock.sources.filter(source => source.accepted));
    const reach = 1.1 * Math.max(widest, ...accepted.flatMap(source => [Math.abs(source.low_ns), Math.abs(source.high_ns)]));
    const columns = [
      { name: 'node', of: clock => `n${clock.node}`, kind: 'key' },
      { name: 'ε', of: clock => nanos(clock.epsilon_ns), kind: 'num' },
      ...PARTS.map(([name]) => ({ name, of: clock => nanos(clock[`epsilon_${name}_ns`]), kind: 'num' })),
      { name: 'breakdown', of: clock => epsilon(clock, widest), kind: 'wide' },
      { name: 'drift faults', of: clock => count(clock.drift_faults), kind: 'num' },
    ];
    return [
      unsure.length > 0 && section('Unsynchronized clocks', 'These nodes can’t bound their clock’s error, so they lead no shard and assign no timestamp.',
        h('ul', { class: 'alerts' }, unsure.map(clock => h('li', null, `n${clock.node}: ${clock.unsure}`)))),
      section('Clock uncertainty', 'The true time is within ε of a node’s clock. A commit waits for about 2 ε, mostly during its replication.',
        table(columns, sure, 'No node has a synchronized clock.'),
        h('ul', { class: 'legend' }, PARTS.map(([name, words]) => h('li', null, h('i', { class: name }), `${name}: ${words}`)))),
      section('Time masters', 'Each bar is the interval that a time master reports. A majority agrees on the shaded band. 0 is the node’s own clock.',
        h('div', { class: 'clocks' }, sure.map(clock => h('div', null, h('h3', null, `n${clock.node}`),
          clock.sources.length > 0 ? axis(clock, reach) : h('p', null, 'This node uses the system clock, and no time masters.'),
          clock.sources.length > 0 && h('details', null, h('summary', null, 'Details'), table(SOURCES, clock.sources, '')))))),
    ].filter(Boolean);
  },
};
