// Where the load is, and where the data lies.

import { h, meter, section, shown, statement, table } from './dom.js';
import { bytes, count, since } from './format.js';

const node = id => (id ? `n${id}` : h('span', { class: 'bad' }, 'none'));
const key = text => (text ? h('code', null, text) : '');

const hot = most => [
  { name: 'shard', of: range => `g${range.shard}`, kind: 'key' },
  { name: 'table', of: range => [range.table_name ?? h('span', { class: 'soft' }, 'no single one'), range.index_name && h('span', { class: 'soft' }, ` ${range.index_name}`)] },
  { name: 'leader', of: range => node(range.leader) },
  { name: 'reads/s', of: range => meter(range.reads / most, count(range.reads)), kind: 'num' },
  { name: 'writes/s', of: range => meter(range.writes / most, count(range.writes)), kind: 'num' },
  { name: 'pattern', of: range => (range.pattern === 'rising keys' ? h('span', { class: 'bad' }, range.pattern) : range.pattern ?? '') },
  { name: 'key', of: range => key(range.key) },
  { name: 'what helps', of: range => range.statement && statement(range.statement), kind: 'wide' },
];

const SHARDS = [
  { name: 'shard', of: shard => `g${shard.shard}`, kind: 'key' },
  { name: 'table', of: shard => shard.table_name ?? h('span', { class: 'soft' }, 'no single one') },
  { name: 'size', of: shard => bytes(shard.bytes), kind: 'num' },
  { name: 'leader', of: shard => node(shard.leader) },
  { name: 'replicas', of: shard => shard.replicas.map(id => `n${id}`).join(' ') },
  { name: 'keys from', of: shard => key(shard.start_key), kind: 'wide' },
];

const MOVES = [
  { name: 'shard', of: move => `g${move.shard}`, kind: 'key' },
  { name: 'from', of: move => (move.from_node ? `n${move.from_node}` : 'a new one') },
  { name: 'to', of: move => `n${move.to_node}` },
  { name: 'why', of: move => move.reason, kind: 'wide' },
  { name: 'size', of: move => bytes(move.bytes), kind: 'num' },
  { name: 'state', of: move => move.error ? h('span', { class: 'bad' }, move.error) : move.finished ? `done ${since(move.finished)}` : `began ${since(move.started)}` },
];

const COPIES = [
  { name: 'database', of: copy => copy.database, kind: 'key' },
  { name: 'node', of: copy => `n${copy.node_id}` },
  { name: 'kind', of: copy => copy.kind },
  { name: 'base', of: copy => (copy.base ? since(copy.base) : 'unknown') },
  { name: 'tentative writes', of: copy => copy.tentative_writes ?? 'unknown', kind: 'num' },
];

export const shards = {
  title: 'Shards',
  views: ['hot_ranges', 'shards', 'moves', 'copies'],
  show: ({ hot_ranges, shards, moves, copies }) => [
    section('Hot ranges', 'What the leaders of shards are asked for in a second.', shown(hot_ranges, 'Hot ranges', rows =>
      table(hot(Math.max(1, ...rows.flatMap(range => [range.reads, range.writes]))), rows, 'No shard is asked for anything.'))),
    section('Moves', 'Replicas that the cluster moves by itself.', shown(moves, 'Moves', rows => table(MOVES, rows, 'Nothing was moved.'))),
    section('Copies', 'Nodes that serve available tables, as this node last heard of them.', shown(copies, 'Copies', rows =>
      table(COPIES, rows, 'No database has available tables.'))),
    section('Shards', 'Those without a leader first, then the largest; 500 at most.', shown(shards, 'Shards', rows => table(SHARDS, rows, 'There are no shards.'))),
  ],
};
