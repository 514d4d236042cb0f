// What statements cost on all nodes, and what their latency is made of.

import { h, section, shown, statement, table } from './dom.js';
import { count, seconds } from './format.js';

const PARTS = [
  ['parse_seconds', 'parse', 'parse'],
  ['plan_seconds', 'plan', 'plan'],
  ['read_seconds', 'read', 'run: read and compute'],
  ['lock_seconds', 'locks', 'locks: the way to leaders, and others in the way'],
  ['replication_seconds', 'replication', 'replication of the commit'],
  ['commit_wait_seconds', 'commit', 'commit wait'],
  ['send_seconds', 'send', 'send'],
];

const ORDERS = {
  total: ['time in all', row => whole(row)],
  mean: ['time of one', row => mean(row)],
  executions: ['executions', row => row.executions],
  failures: ['failures and retries', row => row.failures + row.retries],
};

let order = 'total';
let isScaled = false;
let wanted = '';

const whole = row => PARTS.reduce((sum, [column]) => sum + row[column], 0);
const mean = row => whole(row) / Math.max(1, row.executions);

// Where the bars have one scale, `longest` is its end; else each bar shows shares.
function anatomy(row, longest) {
  const one = value => value / Math.max(1, row.executions);
  const width = value => `${(100 * one(value)) / (isScaled ? longest : mean(row) || 1)}%`;
  const met = PARTS.filter(([column]) => row[column] > 0);
  const words = met.map(([column, , name]) => `${name.split(':')[0]} ${seconds(one(row[column]))}`);
  const hidden = Math.min(row.hidden_wait_seconds, row.replication_seconds);
  if (hidden > 0) words.push(`of the commit wait, beside replication ${seconds(one(hidden))}`);
  const before = PARTS.slice(0, 4).reduce((sum, [column]) => sum + row[column], 0);
  return h('details', { class: 'anatomy' },
    h('summary', { 'aria-label': words.join(', '), title: words.join('\n') },
      h('div', { class: 'parts' }, met.map(([column, name]) => h('i', { class: name, style: { width: width(row[column]) } }))),
      hidden > 0 && h('div', { class: 'beside', style: { marginLeft: width(before), width: width(hidden) } })),
    words.map(part => h('div', { class: 'soft' }, part)));
}

function list(rows, redraw) {
  const key = ORDERS[order][1];
  const found = rows.filter(row => row.statement.toLowerCase().includes(wanted.toLowerCase())).sort((a, b) => key(b) - key(a));
  const longest = Math.max(1e-9, ...found.map(mean));
  const columns = [
    { name: 'statement', of: row => statement(row.statement), kind: 'wide' },
    { name: 'database', of: row => row.database ?? '' },
    { name: 'application', of: row => h('span', { title: row.user_name ?? '' }, row.application_name ?? '') },
    { name: 'executions', of: row => count(row.executions), kind: 'num' },
    { name: 'mean', of: row => seconds(mean(row)), kind: 'num' },
    { name: 'slowest run', of: row => seconds(row.max_seconds), kind: 'num' },
    { name: 'rows', of: row => count(row.rows / Math.max(1, row.executions)), kind: 'num' },
    { name: 'retries', of: row => count(row.retries), kind: 'num' },
    { name: 'failures', of: row => h('span', { class: row.failures ? 'bad' : '' }, count(row.failures)), kind: 'num' },
    { name: 'one execution', of: row => anatomy(row, longest), kind: 'wide' },
  ];
  return [
    h('div', { class: 'tools' },
      h('label', null, 'Order by ', h('select', { onchange: event => { order = event.target.value; redraw(); } },
        Object.entries(ORDERS).map(([name, [words]]) => h('option', { value: name, selected: name === order }, words)))),
      h('label', null, 'Bars show ', h('select', { onchange: event => { isScaled = event.target.value === 'time'; redraw(); } },
        [['share', 'shares'], ['time', 'time on one scale']].map(([value, words]) => h('option', { value, selected: isScaled === (value === 'time') }, words)))),
      h('label', null, 'Find ', h('input', { type: 'search', oninput: event => { wanted = event.target.value; redraw(); } }))),
    h('ul', { class: 'legend' },
      PARTS.map(([, name, words]) => h('li', null, h('i', { class: name }), words)),
      h('li', null, h('i', { class: 'beside' }), 'commit wait that replication hides')),
    table(columns, found, wanted ? 'No statement has this in its text.' : 'No statement has run yet.'),
  ];
}

export const statements = {
  title: 'Statements',
  views: ['statements'],
  show: ({ statements }, redraw) => [
    section('Statements of all nodes', 'Statements that differ only in their literals are counted together, for each database, role and application. A bar opens to the numbers behind it.',
      shown(statements, 'Statements', rows => list(rows, redraw))),
  ],
};
