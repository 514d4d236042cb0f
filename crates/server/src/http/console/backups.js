// How old the newest backup is, and what is planned.

import { h, section, shown, statement, table } from './dom.js';
import { moment, since } from './format.js';
import { JOBS } from './jobs.js';

const SCHEDULES = [
  { name: 'schedule', of: schedule => schedule.name, kind: 'key' },
  { name: 'statement', of: schedule => statement(schedule.statement), kind: 'wide' },
  { name: 'state', of: schedule => [schedule.state, schedule.error && h('div', { class: 'bad' }, schedule.error)] },
  { name: 'next run', of: schedule => schedule.next_run && h('span', { title: moment(schedule.next_run) }, since(schedule.next_run)) },
];

// Row TTL and pg_cron have schedules too, which make no backup.
const ofBackups = schedule => /^\s*backup\b/i.test(schedule.statement);

function newest(rows) {
  const done = rows.filter(job => job.kind === 'backup' && job.state === 'succeeded' && job.finished);
  const last = done.map(job => job.finished).sort().at(-1);
  return last
    ? h('p', { class: 'note' }, `The last successful backup finished ${since(last)} (${moment(last)}).`)
    : h('p', { class: 'missing' }, 'No backup is known to have succeeded in the last day.');
}

export const backups = {
  title: 'Backups',
  views: ['schedules', 'jobs'],
  show: ({ schedules, jobs }) => [
    section('Last backup', null, shown(jobs, 'Backups', newest)),
    section('Schedules', null, shown(schedules, 'Schedules', rows => table(SCHEDULES, rows.filter(ofBackups),
      'No backups are scheduled. CREATE SCHEDULE name FOR BACKUP INTO … EVERY … schedules them.'))),
    section('Backups and restores', 'SHOW BACKUPS IN … lists all backups in a location.',
      shown(jobs, 'Backups', rows => table(JOBS, rows.filter(job => ['backup', 'restore'].includes(job.kind)), 'There were none in the last day.'))),
  ],
};
