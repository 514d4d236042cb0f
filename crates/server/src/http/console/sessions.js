// Who is connected, who waits for whom, and whose transactions fail over conflicts.

import { h, section, shown, statement, table } from './dom.js';
import { lasts, since } from './format.js';

const who = session => `${session.usename ?? 'unknown'}${session.application_name ? `, ${session.application_name}` : ''}`;

function waits(session) {
  if (session.wait_event_type === 'Lock') return `waiting for a lock (${session.wait_event})`;
  if (session.wait_event === 'SyncRep') return 'committing';
  if (session.wait_event === 'ClientWrite') return 'sending rows (ClientWrite)';
  return session.state;
}

function branch(session, waiting, path) {
  const next = waiting(session.pid).filter(other => !path.includes(other.pid));
  return h('li', null,
    h('strong', null, session.pid), ` ${who(session)}: ${waits(session)} for ${lasts(session.xact_start ?? session.state_change)} `,
    statement(session.query ?? ''),
    next.length > 0 && h('ul', null, next.map(other => branch(other, waiting, [...path, session.pid]))));
}

// Roots are those that others wait for and that wait for nobody themselves; in a circle, anybody.
function tree(rows) {
  const waiting = pid => rows.filter(session => session.blocked_by.includes(pid));
  const blocking = rows.filter(session => waiting(session.pid).length > 0);
  if (blocking.length === 0) return h('p', { class: 'note' }, 'No session is blocked.');
  const free = blocking.filter(session => session.blocked_by.length === 0);
  const roots = free.length > 0 ? free : blocking.slice(0, 1);
  return h('ul', { class: 'tree' }, roots.map(session => branch(session, waiting, [])));
}

const SESSIONS = [
  { name: 'pid', of: session => session.pid, kind: 'key' },
  { name: 'user, application', of: who },
  { name: 'database', of: session => session.datname },
  { name: 'client', of: session => session.client_addr && h('code', null, `${session.client_addr}:${session.client_port}`), kind: 'key' },
  { name: 'state', of: waits },
  { name: 'time in state', of: session => lasts(session.state_change), kind: 'num' },
  { name: 'transaction age', of: session => lasts(session.xact_start), kind: 'num' },
  { name: 'query', of: session => statement(session.query ?? ''), kind: 'wide' },
];

const CONFLICTS = [
  { name: 'application', of: conflict => conflict.application_name || 'unnamed' },
  { name: 'database', of: conflict => conflict.database },
  { name: 'failures', of: conflict => conflict.failures, kind: 'num' },
  { name: 'last failure', of: conflict => since(conflict.last_failure), kind: 'num' },
  { name: 'conflicting statement', of: conflict => conflict.statement && statement(conflict.statement), kind: 'wide shared' },
  { name: 'last example', of: conflict => conflict.last_values && statement(conflict.last_values), kind: 'wide shared' },
  { name: 'last cause', of: conflict => conflict.last_cause, kind: 'wide shared' },
];

function failures(rows) {
  const advice = [...new Set(rows.map(conflict => conflict.advice).filter(Boolean))];
  return h('div', null, table(CONFLICTS, rows, 'No client of this node has had a serialization failure.'),
    advice.map(line => h('p', { class: 'note' }, 'An application uses the default isolation level. If it does not retry, run: ', h('code', null, line))));
}

const rank = session => ['active', 'idle in transaction', 'idle in transaction (aborted)'].indexOf(session.state) + 1 || 9;

export const sessions = {
  title: 'Sessions',
  views: ['sessions', 'aborts'],
  show: ({ sessions, aborts }) => [
    section('Blocked sessions', 'Each is listed under the session that blocks it. pg_cancel_backend(pid) cancels a query, and pg_terminate_backend(pid) ends a session.',
      shown(sessions, 'Blocked sessions', tree)),
    section('Serialization failures', 'Errors 40001 of this node’s clients, with the statement whose rows another transaction had changed.',
      shown(aborts, 'Failures', failures)),
    section('Sessions of all nodes', null,
      shown(sessions, 'Sessions', rows => table(SESSIONS, [...rows].sort((a, b) => rank(a) - rank(b)), 'No client is connected.'))),
  ],
};
