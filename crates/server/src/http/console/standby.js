// This cluster's part in a pair of sites: who leads, how far the standby is behind, and what a failover would cost.

import { h, missing, section, table } from './dom.js';
import { moment, seconds, since } from './format.js';

const ADVICE = {
  deposed: 'The other site has taken over. “meridian standby rejoin” makes this one its standby.',
  lost: 'The standby fell more than gc.ttl behind. At the standby, “meridian standby rejoin” copies everything anew.',
  forked: 'The primary has lost commits that the standby has. At the standby, run “meridian standby rejoin” or “promote”.',
  diverged: 'The sites differ. At the standby, “meridian standby rejoin” copies everything anew.',
  detached: 'The pair has ended. “meridian standby promote” makes this cluster writable.',
};

const SITES = [
  { name: 'site', of: site => site.name, kind: 'key' },
  { name: 'role', of: site => site.role },
  { name: 'state', of: site => site.state && h('span', { class: site.state in ADVICE && 'bad' }, site.state) },
  { name: 'nodes', of: site => h('code', null, site.nodes.join(' ')), kind: 'wide' },
];

const loss = site => (site.lossless
  ? h('span', { class: 'good' }, 'no acknowledged commit')
  : h('span', { class: site.synchronous ? 'bad' : 'warn' }, 'the commits that are not replayed yet'));

const PROGRESS = [
  { name: 'mode', of: site => (site.synchronous ? 'synchronous' : 'asynchronous'), kind: 'key' },
  { name: 'replication lag', of: site => seconds(site.lag_seconds), kind: 'num' },
  { name: 'replayed up to', of: site => moment(site.frontier) || 'nothing yet', kind: 'key' },
  { name: 'a failover loses', of: loss, kind: 'wide' },
];

const VIEWS = [
  { name: 'view', of: view => view.view, kind: 'key' },
  { name: 'started', of: view => h('span', { title: moment(view.began) }, since(view.began)) },
  { name: 'includes commits up to', of: view => moment(view.cut), kind: 'wide' },
];

function members({ site, nodes }) {
  const lease = site.lease_seconds === null ? '' : site.lease_seconds > 0 ? `lease for ${seconds(site.lease_seconds)}` : 'lease ended';
  return [
    { name: `${site.name} (here)`, role: site.role, state: site.state, nodes: nodes.map(node => node.address) },
    { name: site.other_name, role: site.role === 'primary' ? 'standby' : 'primary', nodes: site.other_nodes },
    { name: 'view service', role: 'arbiter', state: lease, nodes: site.arbiter },
  ].filter(member => member.nodes.length > 0);
}

export const standby = {
  title: 'Standby',
  views: [],
  show({ cluster }) {
    const { site } = cluster;
    if (!site) return [missing('The sites', cluster.error ?? { message: 'this node is in no cluster yet' })];
    if (site.role === 'alone') {
      return [section('No standby', null,
        h('p', { class: 'note' }, 'This cluster has no standby. ', h('code', null, 'meridian init --standby-of'), ' makes one of an empty cluster.'))];
    }
    const alerts = [...site.alerts, ADVICE[site.state]].filter(Boolean);
    return [
      alerts.length > 0 && section('Alerts', null, h('ul', { class: 'alerts' }, alerts.map(alert => h('li', null, alert)))),
      section(`View ${site.view}`,
        site.arbiter.length > 0 ? 'A view is numbered like a timeline. The view service can promote the standby once the primary’s lease has ended.' : 'A view is numbered like a timeline. Without a view service, only a command promotes the standby.',
        table(SITES, members(cluster), '')),
      site.role !== 'closed' && section('Replication', 'Queries on the standby see all commits that it has replayed.', table(PROGRESS, [site], '')),
      site.role !== 'closed' && section('Failovers and switchovers', null, table(VIEWS, site.history, 'There has been none.')),
    ].filter(Boolean);
  },
};
