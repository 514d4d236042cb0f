// Where the load is, and where the data lies.

import { h, meter, section, shown, statement, table } from './dom.js';
import { bytes, count, since } from './format.js';

const node = id => (id ? `n${id}` : h('span', { class: 'bad' }, 'none'));
// A shard is named after the table of its first key. Small tables share one.
const contents = shard => shard.table_name ?? h('span', { class: 'soft' }, shard.shard === 1 ? 'system catalog' : 'shared by tables');
// Only files are measured, and new rows stay in the write buffer and the WAL for a while.
const size = shard => (shard.bytes ? bytes(shard.bytes) : h('span', { class: 'soft' }, shard.leader ? 'nothing flushed' : 'unknown'));
const key = text => (text ? h('code', null, text) : '');

const hot = most => [
  { name: 'shard', of: range => `g${range.shard}`, kind: 'key' },
  { name: 'table', of: range => [contents(range), range.index_name && h('span', { class: 'soft' }, ` ${range.index_name}`)] },
  { name: 'leader', of: range => node(range.leader) },
  { name: 'reads/s', of: range => meter(range.reads / most, count(range.reads)), kind: 'num' },
  { name: 'writes/s', of: range => meter(range.writes / most, count(range.writes)), kind: 'num' },
  { name: 'pattern', of: range => (range.pattern === 'rising keys' ? h('span', { class: 'bad' }, range.pattern) : range.pattern ?? '') },
  { name: 'hot key', of: range => key(range.key) },
  { name: 'suggested fix', of: range => range.statement && statement(range.statement), kind: 'wide' },
];

const SHARDS = [
  { name: 'shard', of: shard => `g${shard.shard}`, kind: 'key' },
  { name: 'table', of: contents },
  { name: 'size', of: size, kind: 'num' },
  { name: 'leader', of: shard => node(shard.leader) },
  { name: 'replicas', of: shard => shard.replicas.map(id => `n${id}`).join(' ') },
  { name: 'first key', of: shard => key(shard.start_key), kind: 'wide' },
];

const MOVES = [
  { name: 'shard', of: move => `g${move.shard}`, kind: 'key' },
  { name: 'from', of: move => (move.from_node ? `n${move.from_node}` : 'none (added)') },
  { name: 'to', of: move => `n${move.to_node}` },
  { name: 'reason', of: move => move.reason, kind: 'wide' },
  { name: 'size', of: move => bytes(move.bytes), kind: 'num' },
  { name: 'state', of: move => move.error ? h('span', { class: 'bad' }, move.error) : move.finished ? `finished ${since(move.finished)}` : `started ${since(move.started)}` },
];

const COPIES = [
  { name: 'database', of: copy => copy.database, kind: 'key' },
  { name: 'node', of: copy => `n${copy.node_id}` },
  { name: 'kind', of: copy => copy.kind },
  { name: 'last refreshed', of: copy => (copy.base ? since(copy.base) : 'unknown') },
  { name: 'tentative writes', of: copy => copy.tentative_writes ?? 'unknown', kind: 'num' },
];

export const shards = {
  title: 'Shards',
  views: ['hot_ranges', 'shards', 'moves', 'copies'],
  show: ({ hot_ranges, shards, moves, copies }) => [
    section('Busy shards', 'Rows read and written per second at each shard’s leader.', shown(hot_ranges, 'Busy shards', rows =>
      table(hot(Math.max(1, ...rows.flatMap(range => [range.reads, range.writes]))), rows, 'All shards are idle.'))),
    section('Replica moves', 'Automatic rebalancing and repair.', shown(moves, 'Moves', rows => table(MOVES, rows, 'No replica was moved.'))),
    section('Copies of available tables', 'As this node last heard of them.', shown(copies, 'Copies', rows =>
      table(COPIES, rows, 'No database has available tables.'))),
    section('Shards', 'Shards without a leader first, then the largest; 500 at most. A key reads /table/index/values. Sizes exclude rows that are not yet flushed.', shown(shards, 'Shards', rows => table(SHARDS, rows, 'There are no shards.'))),
  ],
};
