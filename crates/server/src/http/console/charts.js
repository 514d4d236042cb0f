// The last day of the cluster. The choices are in the address, so a link shows the same charts.

import { chooser, h, missing, section } from './dom.js';
import { seconds } from './format.js';
import { UNITS, clock, day, plot } from './plot.js';

const RANGES = [[600, '10 min'], [3600, '1 h'], [6 * 3600, '6 h'], [12 * 3600, '12 h'], [24 * 3600, '24 h']];
const NARROWEST = 360;
// The gap between two charts, as in the style sheet.
const GAP = 12;

// With a line for each node, a chart shows the series `each`, or else its first.
const CHARTS = [
  { title: 'Statements', about: 'per second', unit: 'rate', lines: { statements: 'all', selects: 'SELECT', writes: 'writes' } },
  { title: 'Latency', about: 'of statements', unit: 'latency', lines: { p50_seconds: 'p50', p95_seconds: 'p95', p99_seconds: 'p99' }, each: 'p99_seconds' },
  { title: 'Errors', about: 'per second', unit: 'rate', lines: { errors: 'all', serialization_failures: '40001', retries: 'automatic retries' } },
  { title: 'Transactions', about: 'per second', unit: 'rate', lines: { commits: 'commits', rollbacks: 'rollbacks' } },
  { title: 'Sessions', about: '', unit: 'count', lines: { sessions: 'connected', active_sessions: 'active' } },
  { title: 'Nodes up', about: '', unit: 'count', lines: { up: 'up' }, ofNodes: { title: 'Shards led', about: '', unit: 'count', lines: { leaders: 'leaders' } } },
  { title: 'CPU', about: 'cores in use', unit: 'cores', lines: { cpu_cores: 'in use' } },
  { title: 'Memory', about: '', unit: 'bytes', lines: { memory_bytes: 'resident' } },
  { title: 'Clock uncertainty (ε)', about: '', unit: 'seconds', lines: { epsilon_seconds: 'highest' } },
  { title: 'Free disk space', about: '', unit: 'bytes', lines: { disk_free_bytes: 'lowest' } },
  { title: 'Disk latency', about: '', unit: 'seconds', lines: { disk_delay_seconds: 'highest' } },
  { title: 'WAL written', about: 'per second', unit: 'bandwidth', lines: { log_bytes: 'written' } },
];

// The step under the pointer, and the one at which a drag began.
let at = null;
let anchor = null;

const chosen = () => Object.fromEntries(new URLSearchParams(location.hash.split('?')[1]));

function choose(changes) {
  const all = Object.entries({ ...chosen(), ...changes }).filter(([, value]) => value !== null);
  [at, anchor] = [null, null];
  location.hash = `charts?${new URLSearchParams(all)}`;
}

function cursor(history, redraw) {
  return {
    at,
    anchor,
    move(step) {
      if (step === at) return;
      at = step;
      redraw();
    },
    press(step, mayZoom) {
      [at, anchor] = [step, mayZoom ? step : null];
      redraw();
    },
    release() {
      const [first, end] = [Math.min(anchor, at), Math.max(anchor, at) + 1];
      const isDrag = anchor !== null && at !== null && end - first > 2;
      anchor = null;
      if (isDrag) choose({ seconds: (end - first) * history.step_seconds, until: history.from + end * history.step_seconds });
      else redraw();
    },
  };
}

function tools(history, length) {
  const { until, node = '' } = chosen();
  const button = (words, isPressed, changes) =>
    h('button', { type: 'button', 'aria-pressed': isPressed === null ? null : String(isPressed), onclick: () => choose(changes) }, words);
  const nodes = [['', 'the whole cluster'], ['each', 'a line for each node'], ...history.nodes.map(({ node }) => [String(node), `node n${node}`])];
  return h('div', { class: 'tools' },
    h('span', { class: 'group', role: 'group', 'aria-label': 'Time range' },
      RANGES.map(([range, words]) => button(words, range === length && !until, { seconds: range, until: null }))),
    h('span', { class: 'group' },
      button('‹ Earlier', null, { until: history.until - Math.round(length / 2) }),
      h('button', {
        type: 'button',
        disabled: !until,
        // The node ends the range at its present if that is earlier.
        onclick: () => choose({ until: Number(until) > history.until ? null : history.until + Math.round(length / 2) }),
      }, 'Later ›')),
    chooser('Show', nodes, node, value => choose({ node: value || null })));
}

function note({ node, state, source }) {
  const copy = source ? `Its charts come from the copy on n${source}.` : 'No node that answers has a copy of its history, so the totals lack it.';
  if (state === 'silent') return `n${node} does not answer. ${copy}`;
  if (state === 'removed') return `n${node} has left the cluster. ${copy}`;
  return state === 'earlier release' && `n${node} runs an earlier release, which records no history. The totals lack it.`;
}

function figures(history, redraw) {
  const { node } = chosen();
  const one = history.nodes.find(known => String(known.node) === node);
  const series = one?.series ?? history.cluster;
  const main = document.getElementById('content');
  const room = Math.floor(main.clientWidth - 2 * parseFloat(getComputedStyle(main).paddingLeft));
  const columns = Math.max(1, Math.floor((room + GAP) / (NARROWEST + GAP)));
  const shared = { span: history, up: series.up, width: Math.floor((room + GAP) / columns) - GAP - 2, cursor: cursor(history, redraw) };
  const figure = chart => {
    const { title, about, unit, lines, each = Object.keys(lines)[0] } = ((one || node === 'each') && chart.ofNodes) || chart;
    const drawn = node === 'each'
      ? { about: Object.keys(lines).length > 1 && lines[each] !== 'all' ? `${lines[each]} ${about}` : about, lines: history.nodes.map((of, colour) => ({ name: `n${of.node}`, values: of.series[each], colour })) }
      : { about, lines: Object.entries(lines).map(([key, name], colour) => ({ name, values: series[key], colour })) };
    return plot({ ...shared, ...drawn, title, unit: UNITS[unit] });
  };
  return h('div', { class: 'charts', style: { gridTemplateColumns: `repeat(${columns}, minmax(0, 1fr))` } }, CHARTS.map(figure));
}

export const charts = {
  title: 'Charts',
  every: 10000,
  get views() {
    const { seconds = 3600, until } = chosen();
    return [`history?${new URLSearchParams({ seconds, ...(until && { until }) })}`];
  },
  show({ history }, redraw) {
    if (history.error) return [missing('The charts', history.error)];
    const { from, until, step_seconds } = history;
    const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
    const range = `${day(from)} ${clock(from)} to ${day(from) === day(until) ? '' : `${day(until)} `}${clock(until)} (${zone})`;
    const step = step_seconds < 120 ? `${step_seconds} s` : seconds(step_seconds).replace(/\.0+ /, ' ');
    const hasSamples = history.cluster.up.some(nodes => nodes > 0);
    return [section(range, `A point for every ${step}. Drag across a chart to zoom in. Shaded times have no samples.`,
      tools(history, Number(chosen().seconds ?? 3600)),
      h('div', { class: 'notes' }, history.nodes.map(note).filter(Boolean).map(text => h('p', { class: 'missing' }, text))),
      hasSamples ? figures(history, redraw) : h('p', { class: 'note' }, 'There are no samples in this range. A node takes one every 10 seconds, and keeps 25 hours.'))];
  },
};
