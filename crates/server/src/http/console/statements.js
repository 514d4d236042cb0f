// What statements cost on all nodes, and what their latency is made of.

import { chooser, finder, h, section, shown, statement, table } from './dom.js';
import { count, seconds } from './format.js';
import { byStatement, changes, latest } from './plans.js';

const PARTS = [
  ['parse_seconds', 'parse', 'parse'],
  ['plan_seconds', 'plan', 'plan'],
  ['read_seconds', 'read', 'execute'],
  ['leader_seconds', 'way', 'way to leaders'],
  ['blocked_seconds', 'locks', 'lock wait'],
  ['replication_seconds', 'replication', 'replication'],
  ['commit_wait_seconds', 'commit', 'commit wait'],
  ['send_seconds', 'send', 'send to client'],
];

const ORDERS = {
  total: ['total time', row => whole(row)],
  mean: ['mean time', row => mean(row)],
  executions: ['calls', row => row.executions],
  failures: ['errors and retries', row => row.failures + row.retries],
};

let order = 'total';
let isScaled = false;
let wanted = '';

const whole = row => PARTS.reduce((sum, [column]) => sum + row[column], 0);
const mean = row => whole(row) / Math.max(1, row.executions);
const perCall = (row, column) => (row[column] / Math.max(1, row.executions)).toFixed(1);

// `lock_seconds` has both the way to a leader and the wait there.
const withParts = row => ({ ...row, leader_seconds: Math.max(0, row.lock_seconds - row.blocked_seconds) });

// Where the bars have one scale, `longest` is its end; else each bar shows shares.
function anatomy(row, longest) {
  const one = value => value / Math.max(1, row.executions);
  const width = value => `${(100 * one(value)) / (isScaled ? longest : mean(row) || 1)}%`;
  const met = PARTS.filter(([column]) => row[column] > 0);
  const words = met.map(([column, , name]) => `${name} ${seconds(one(row[column]))}`);
  const hidden = Math.min(row.hidden_wait_seconds, row.replication_seconds);
  if (hidden > 0) words.push(`commit wait during replication ${seconds(one(hidden))}`);
  const before = PARTS.slice(0, 5).reduce((sum, [column]) => sum + row[column], 0);
  return h('details', { class: 'anatomy' },
    h('summary', { 'aria-label': words.join(', '), title: words.join('\n') },
      h('div', { class: 'parts' }, met.map(([column, name]) => h('i', { class: name, style: { width: width(row[column]) } }))),
      hidden > 0 && h('div', { class: 'beside', style: { marginLeft: width(before), width: width(hidden) } })),
    words.map(part => h('div', { class: 'soft' }, part)));
}

function list(rows, plans, redraw) {
  const key = ORDERS[order][1];
  const found = rows.filter(row => row.statement.toLowerCase().includes(wanted.toLowerCase())).sort((a, b) => key(b) - key(a));
  const longest = Math.max(1e-9, ...found.map(mean));
  const columns = [
    { name: 'statement', of: row => [statement(row.statement), latest(plans.get(row.statement_id))], kind: 'wide' },
    { name: 'database', of: row => row.database ?? '' },
    { name: 'user, application', of: row => row.user_name && [row.user_name, h('div', { class: 'soft' }, row.application_name)] },
    { name: 'calls', of: row => count(row.executions), kind: 'num' },
    { name: 'total time', of: row => seconds(whole(row)), kind: 'num' },
    { name: 'mean time', of: row => seconds(mean(row)), kind: 'num' },
    { name: 'max execution', of: row => seconds(row.max_seconds), kind: 'num' },
    { name: 'rows per call', of: row => count(row.rows / Math.max(1, row.executions)), kind: 'num' },
    { name: 'node trips per call', of: row => perCall(row, 'node_trips'), kind: 'num' },
    { name: 'shards written per call', of: row => perCall(row, 'shards_written'), kind: 'num' },
    { name: 'retries', of: row => count(row.retries), kind: 'num' },
    { name: 'errors', of: row => h('span', { class: row.failures ? 'bad' : '' }, count(row.failures)), kind: 'num' },
    { name: 'time per call', of: row => anatomy(row, longest), kind: 'wide bar' },
  ];
  return [
    h('div', { class: 'tools' },
      chooser('Order by', Object.entries(ORDERS).map(([value, [words]]) => [value, words]), order, value => { order = value; redraw(); }),
      chooser('Bars show', [['share', 'percentages'], ['time', 'absolute time']], isScaled ? 'time' : 'share', value => { isScaled = value === 'time'; redraw(); }),
      finder(wanted, value => { wanted = value; redraw(); })),
    h('ul', { class: 'legend' },
      PARTS.map(([, name, words]) => h('li', null, h('i', { class: name }), words)),
      h('li', null, h('i', { class: 'beside' }), 'commit wait during replication')),
    table(columns, found, wanted ? 'No statement has this in its text.' : 'No statement has run yet.'),
  ];
}

export const statements = {
  title: 'Statements',
  views: ['statements', 'statement_plans'],
  every: 5000,
  show({ statements, statement_plans }, redraw) {
    // Both views warn of a node that does not answer, and once is enough.
    const warnings = statements.warnings?.filter(text => !statement_plans.warnings?.includes(text));
    return [
      section('Plan changes', 'Statements that have run with several plans, the latest change first. Times exclude planning and commit.',
        shown(statement_plans, 'Plans', changes)),
      section('Statements of all nodes', 'The 100 with the most execution time. As in pg_stat_statements, constants are left out. Click a bar for its numbers.',
        shown({ ...statements, warnings }, 'Statements', rows => list(rows.map(withParts), byStatement(statement_plans.rows ?? []), redraw))),
    ];
  },
};
