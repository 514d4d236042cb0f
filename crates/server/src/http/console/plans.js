// The plans that statements have run with, and when they changed.

import { h, statement, table } from './dom.js';
import { count, moment, seconds, since } from './format.js';

const mean = plan => plan.total_seconds / plan.executions;
const ago = time => h('span', { title: moment(time) }, since(time));

// The plans of each statement, the most recently used first.
export function byStatement(rows) {
  const all = new Map();
  for (const row of rows) all.set(row.statement_id, [...(all.get(row.statement_id) ?? []), row]);
  all.forEach(plans => plans.sort((a, b) => Date.parse(b.last_used) - Date.parse(a.last_used)));
  return all;
}

const PLANS = [
  { name: 'plan', of: plan => h('pre', { class: 'plan-text' }, plan.plan), kind: 'wide' },
  { name: 'first used', of: plan => ago(plan.first_used), kind: 'num' },
  { name: 'last used', of: plan => ago(plan.last_used), kind: 'num' },
  { name: 'calls', of: plan => count(plan.executions), kind: 'num' },
  { name: 'mean time', of: plan => seconds(mean(plan)), kind: 'num' },
  { name: 'max time', of: plan => seconds(plan.max_seconds), kind: 'num' },
];

// Nodes may differ in their plans without any of them having switched.
const changed = ([latest]) => latest.switched ?? latest.first_used;

function verdict([latest, before]) {
  const ratio = mean(latest) / mean(before);
  if (ratio >= 1.5) return h('span', { class: 'bad' }, `${ratio.toFixed(1)} times slower`);
  return ratio <= 1 / 1.5 ? h('span', { class: 'good' }, `${(1 / ratio).toFixed(1)} times faster`) : 'about as fast';
}

export function changes(rows) {
  const all = [...byStatement(rows).values()].filter(plans => plans.length > 1);
  if (all.length === 0) return h('p', { class: 'note' }, 'No statement has run with more than one plan.');
  all.sort((a, b) => Date.parse(changed(b)) - Date.parse(changed(a)));
  return h('div', { class: 'changes' }, all.map((plans, i) => h('details', { open: i === 0 },
    h('summary', null, `${moment(changed(plans))}, `, verdict(plans), ': ', h('code', null, plans[0].statement.slice(0, 160))),
    h('p', { class: 'soft' }, [plans[0].database, plans[0].user_name, plans[0].application_name].filter(Boolean).join(', ')),
    plans[0].statement.length > 160 && statement(plans[0].statement),
    table(PLANS, plans, ''))));
}

// A statement's latest plan, folded.
export const latest = plans => plans && h('details', null,
  h('summary', { class: 'soft' }, plans.length > 1 ? `latest of ${plans.length} plans` : 'plan'),
  h('pre', { class: 'plan-text' }, plans[0].plan));
