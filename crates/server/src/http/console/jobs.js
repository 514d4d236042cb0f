// Schema changes and other work in the background.

import { h, meter, section, shown, statement, table } from './dom.js';
import { count, moment, share, since } from './format.js';

const KINDS = { failed: 'bad', cancelled: 'warn', paused: 'warn', succeeded: 'good' };

export const state = job => [
  h('span', { class: KINDS[job.state] ?? '' }, job.state),
  job.error && h('div', { class: 'bad' }, job.error),
];

const when = job => {
  const [words, time] = job.finished ? ['finished', job.finished] : ['started', job.started ?? job.created];
  return time ? h('span', { title: moment(time) }, `${words} ${since(time)}`) : job.scheduled_at ? `starts ${since(job.scheduled_at)}` : 'not started';
};

function progress(job) {
  if (job.finished) return job.rows_done ? `${count(job.rows_done)} rows` : '';
  const rows = job.rows_total ? `${count(job.rows_done)} of ${count(job.rows_total)} rows` : job.rows_done ? `${count(job.rows_done)} rows` : '';
  const speed = job.rows_per_second ? `, ${count(job.rows_per_second)} rows/s` : '';
  const end = job.eta ? `, expected to finish ${since(job.eta)}` : '';
  const text = `${job.phase ?? ''}${rows && `: ${rows}`}${speed}${end}`;
  return job.progress === null ? text : meter(job.progress, `${share(job.progress)} ${text}`);
}

const CHANGES = [
  { name: 'job', of: job => job.job_id, kind: 'key' },
  { name: 'database', of: job => job.database },
  { name: 'user', of: job => job.user_name },
  { name: 'table', of: job => job.table_name },
  { name: 'statement', of: job => statement(job.statement), kind: 'wide' },
  { name: 'state', of: state },
  { name: 'progress', of: progress, kind: 'wide bar' },
  { name: 'time', of: when, kind: 'key' },
];

export const JOBS = [
  { name: 'job', of: job => job.job_id, kind: 'key' },
  { name: 'kind', of: job => job.kind },
  { name: 'database', of: job => job.database },
  { name: 'user', of: job => job.user_name },
  { name: 'statement', of: job => statement(job.description), kind: 'wide' },
  { name: 'state', of: state },
  { name: 'progress', of: progress, kind: 'wide bar' },
  { name: 'node', of: job => (job.node_id ? `n${job.node_id}` : '') },
  { name: 'time', of: when, kind: 'key' },
];

export const jobs = {
  title: 'Jobs',
  views: ['schema_changes', 'jobs'],
  show: ({ schema_changes, jobs }) => [
    section('Schema changes', 'Running changes first, then the most recent. PAUSE JOB, RESUME JOB and CANCEL JOB take the job’s number.',
      shown(schema_changes, 'Schema changes', rows => table(CHANGES, rows, 'No schema was changed in the last 30 days.'))),
    section('All jobs', null, shown(jobs, 'Jobs', rows => table(JOBS, rows, 'There are no jobs.'))),
  ],
};
