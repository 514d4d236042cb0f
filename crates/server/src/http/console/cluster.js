// Nodes, and how far apart they are.

import { cuts } from './cuts.js';
import { h, meter, missing, s, section, table } from './dom.js';
import { bytes, count, nanos, seconds } from './format.js';

// Points on a plane whose distances are as near as can be to the round trips (stress majorization).
function layout(places, distance) {
  const n = places.length;
  const most = Math.max(1, ...places.flatMap(a => places.map(b => distance(a, b) ?? 0)));
  const wanted = (i, j) => Math.max(0.18, (distance(places[i], places[j]) ?? most / 2) / most);
  let points = places.map((_, i) => [Math.cos((2 * Math.PI * i) / n) / 2, Math.sin((2 * Math.PI * i) / n) / 2]);
  for (let round = 0; round < 200; round++) {
    points = points.map(([x, y], i) => {
      if (n === 1) return [0, 0];
      let [sumX, sumY] = [0, 0];
      points.forEach(([otherX, otherY], j) => {
        if (i === j) return;
        const away = Math.hypot(x - otherX, y - otherY) || 1e-6;
        sumX += otherX + (wanted(i, j) * (x - otherX)) / away;
        sumY += otherY + (wanted(i, j) * (y - otherY)) / away;
      });
      return [sumX / (n - 1), sumY / (n - 1)];
    });
  }
  return flatten(points);
}

// Turns the longest way into the horizontal, and makes it 1 long.
function flatten(points) {
  let best = [0, 0];
  for (const [ax, ay] of points) {
    for (const [bx, by] of points) {
      if (Math.hypot(bx - ax, by - ay) > Math.hypot(...best) + 1e-9) best = [bx - ax, by - ay];
    }
  }
  const angle = -Math.atan2(best[1], best[0]);
  const turned = points.map(([x, y]) => [x * Math.cos(angle) - y * Math.sin(angle), x * Math.sin(angle) + y * Math.cos(angle)]);
  const least = axis => Math.min(...turned.map(point => point[axis]));
  const [left, top, length] = [least(0), least(1), Math.hypot(...best) || 1];
  return turned.map(([x, y]) => [(x - left) / length, (y - top) / length]);
}

function roundTrips(nodes) {
  const known = new Map(nodes.flatMap(from => from.round_trips.map(({ to, ns }) => [`${from.node} ${to}`, ns])));
  const between = (a, b) => known.get(`${a} ${b}`) ?? known.get(`${b} ${a}`);
  return (a, b) => {
    const all = a.nodes.flatMap(from => b.nodes.map(to => between(from.node, to.node))).filter(ns => ns !== undefined);
    return all.length ? Math.min(...all) : undefined;
  };
}

function diagram(nodes) {
  const regions = [...new Set(nodes.map(node => node.region))];
  const place = (name, members) => ({ name, nodes: members });
  const places = regions.length > 1
    ? regions.map(region => place(region, nodes.filter(node => node.region === region)))
    : nodes.map(node => place(`n${node.node}`, [node]));
  const distance = roundTrips(nodes);
  const [width, margin] = [760, 110];
  const points = layout(places, distance).map(([x, y]) => [margin + x * (width - 2 * margin), 45 + y * (width - 2 * margin)]);
  // Places on nearly one line need room for their names all the same.
  const height = Math.max(places.length > 2 ? 190 : 110, Math.max(...points.map(([, y]) => y)) + 60);
  const links = points.flatMap((a, i) => points.slice(i + 1).map((b, k) => [a, b, distance(places[i], places[i + 1 + k])]));
  const label = ([[ax, ay], [bx, by], ns]) =>
    ns !== undefined && s('text', { x: (ax + bx) / 2, y: (ay + by) / 2 + 4, 'text-anchor': 'middle', class: 'halo' }, nanos(ns));
  const words = links.filter(([, , ns]) => ns !== undefined).length + ' round trips between ' + places.map(p => p.name).join(', ');
  return s('svg', { viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': words },
    links.map(([a, b]) => s('line', { x1: a[0], y1: a[1], x2: b[0], y2: b[1], class: 'link' })),
    places.map((at, i) => [
      s('circle', { cx: points[i][0], cy: points[i][1], r: 13 + 3 * at.nodes.length, class: at.nodes.every(n => n.live) ? 'place' : 'place bad' }),
      s('text', { x: points[i][0], y: points[i][1] + 4, 'text-anchor': 'middle' }, at.nodes.filter(n => n.live).length + '/' + at.nodes.length),
      s('text', { x: points[i][0], y: points[i][1] + 33 + 3 * at.nodes.length, 'text-anchor': 'middle', class: 'halo' }, at.name),
    ]),
    links.map(label));
}

function matrix(nodes) {
  const trip = (from, to) => from.round_trips.find(trip => trip.to === to.node)?.ns;
  const columns = [
    { name: 'from \\ to', of: from => `n${from.node}`, kind: 'key' },
    ...nodes.map(to => ({ name: `n${to.node}`, kind: 'num', of: from => (from === to ? '·' : nanos(trip(from, to)) || '?') })),
  ];
  return table(columns, nodes, '');
}

function state(node) {
  if (!node.live) return h('span', { class: 'bad' }, 'not responding');
  if (node.disk_failed) return h('span', { class: 'bad' }, 'disk failed');
  if (node.disk_late) return h('span', { class: 'bad' }, 'disk slow');
  return node.draining ? h('span', { class: 'warn' }, 'draining') : h('span', { class: 'good' }, 'live');
}

const used = node => node.disk_total
  && meter(1 - node.disk_free / node.disk_total, `${bytes(node.disk_free)} free of ${bytes(node.disk_total)}`, 0.9);

// A node counts for itself, so the numbers of one that does not answer are unknown.
const counted = name => node => (node.live ? count(node[name]) : '?');

const NODES = [
  { name: 'node', of: node => `n${node.node}`, kind: 'key' },
  { name: 'region, zone', of: node => [node.region, h('span', { class: 'soft' }, ` ${node.zone}`)] },
  { name: 'state', of: state },
  { name: 'shards led', of: counted('leads'), kind: 'num' },
  { name: 'replicas', of: counted('replicas'), kind: 'num' },
  { name: 'sessions', of: counted('sessions'), kind: 'num' },
  { name: 'open transactions', of: counted('transactions'), kind: 'num' },
  { name: 'disk', of: used, kind: 'key' },
  { name: 'disk latency', of: node => (node.disk_delay_ns ? nanos(node.disk_delay_ns) : ''), kind: 'num' },
  { name: 'uptime', of: node => seconds(node.uptime_s), kind: 'num' },
  { name: 'SQL address', of: node => h('code', null, node.sql_address), kind: 'key' },
  { name: 'version', of: node => node.version },
];

export const cluster = {
  title: 'Cluster',
  views: [],
  show({ cluster }, redraw) {
    if (cluster.error) return [missing('The cluster', cluster.error)];
    const { nodes, alerts } = cluster;
    return [
      cluster.cuts?.regions.length > 1 && cuts(cluster.cuts, redraw),
      alerts.length > 0 && section('Alerts', null, h('ul', { class: 'alerts' }, alerts.map(alert => h('li', null, alert)))),
      section('Nodes', null, table(NODES, nodes, 'This node knows no others yet.')),
      nodes.length > 1 && section('Network latency', 'Round-trip times. A circle shows how many of its nodes are live.',
        h('div', { class: 'pair' }, diagram(nodes), nodes.length <= 12 && matrix(nodes))),
    ].filter(Boolean);
  },
};
