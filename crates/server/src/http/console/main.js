// The frame: which page is shown, and when it is asked for again.

import { get } from './api.js';
import { h, morphChildren } from './dom.js';
import { count } from './format.js';
import { backups } from './backups.js';
import { charts } from './charts.js';
import { clocks } from './clocks.js';
import { cluster } from './cluster.js';
import { jobs } from './jobs.js';
import { sessions } from './sessions.js';
import { shards } from './shards.js';
import { standby } from './standby.js';
import { statements } from './statements.js';
import { tables } from './tables.js';

const PAGES = { cluster, charts, statements, sessions, tables, shards, clocks, jobs, backups, standby };
const EVERY = 2000;

const content = document.getElementById('content');
const pause = document.getElementById('pause');
let isPaused = false;
let turn = 0;
let timer;

let page;
// Draws the page again from the answers that it has.
let redraw = () => {};

function showPages() {
  const link = ([name, { title }], i) =>
    h('a', { href: `#${name}`, 'aria-current': name === page && 'page', title: `Key ${(i + 1) % 10}` }, title);
  morphChildren(document.getElementById('pages'), Object.entries(PAGES).map(link));
}

function summarise(cluster) {
  const summary = document.getElementById('summary');
  if (cluster.error) {
    summary.textContent = cluster.error.message;
    summary.className = 'bad';
    return;
  }
  const live = cluster.nodes.filter(node => node.live).length;
  const alerts = cluster.alerts.length;
  const { site } = cluster;
  const role = site && site.role !== 'alone' ? `${site.name} (${site.role}): ` : '';
  summary.textContent = `${role}${live} of ${cluster.nodes.length} nodes live, ${count(cluster.shards.length)} shards, ` +
    `${alerts === 0 ? 'no alerts' : alerts === 1 ? '1 alert' : `${alerts} alerts`}, version ${cluster.version}`;
  summary.className = alerts ? 'warn' : '';
}

async function refresh() {
  clearTimeout(timer);
  const mine = ++turn;
  const { title, views: needed, show, every = EVERY } = PAGES[page];
  const views = ['cluster', ...needed];
  const answers = Object.fromEntries(await Promise.all(views.map(async view => [view.split('?')[0], await get(view)])));
  // Another page may have been chosen meanwhile.
  if (mine !== turn) return;
  summarise(answers.cluster);
  redraw = () => morphChildren(content, [h('h1', null, title), ...show(answers, redraw)]);
  redraw();
  // A browser asks for a password each time that a node does: who has declined is left in peace.
  const isRefused = Object.values(answers).some(answer => answer.error?.status === 401);
  if (!isPaused && !isRefused && !document.hidden) timer = setTimeout(refresh, every);
}

function open() {
  const [named] = location.hash.slice(1).split('?');
  const before = page;
  page = Object.hasOwn(PAGES, named) ? named : page ?? 'cluster';
  showPages();
  document.title = `${PAGES[page].title} - Meridian`;
  if (page !== before) {
    redraw = () => {};
    content.replaceChildren(h('p', { class: 'soft' }, 'Loading…'));
  }
  refresh();
}

function toggle() {
  isPaused = !isPaused;
  pause.textContent = isPaused ? 'Resume' : 'Pause';
  pause.setAttribute('aria-pressed', isPaused);
  if (isPaused) clearTimeout(timer);
  else refresh();
}

pause.onclick = toggle;
addEventListener('hashchange', () => { if (location.hash !== '#content') open(); });
addEventListener('resize', () => redraw());
addEventListener('visibilitychange', () => { if (!document.hidden && !isPaused) refresh(); });
addEventListener('keydown', event => {
  if (event.ctrlKey || event.altKey || event.metaKey || event.target.matches('input, select, textarea')) return;
  const named = /^\d$/.test(event.key) && Object.keys(PAGES)[(Number(event.key) + 9) % 10];
  if (named) location.hash = named;
  else if (event.key === 'p') toggle();
});
open();
