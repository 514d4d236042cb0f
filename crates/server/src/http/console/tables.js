// The tables of all databases: how large they are, how they are used, and where they lie.

import { chooser, finder, h, section, shown, table } from './dom.js';
import { bytes, count, moment, since } from './format.js';

const size = row => row.table_bytes + row.index_bytes;
const read = row => row.seq_tup_read + row.idx_tup_fetch;
const written = row => row.n_tup_ins + row.n_tup_upd + row.n_tup_del;

const ORDERS = {
  size: ['total size', size],
  rows: ['rows', row => row.rows],
  read: ['rows read', read],
  written: ['rows written', written],
  scans: ['sequential scans', row => row.seq_scan],
};

let order = 'size';
let wanted = '';

// The time is a count of the node that ran ANALYZE, and is lost when that restarts.
const analyzed = row => (row.last_analyze
  ? h('span', { title: moment(row.last_analyze) }, since(row.last_analyze))
  : h('span', { class: 'soft' }, row.is_analyzed ? 'time unknown' : 'never'));

const COLUMNS = [
  { name: 'table', of: row => [h('span', { class: 'soft' }, `${row.schema_name}.`), row.table_name], kind: 'name' },
  { name: 'database', of: row => row.database },
  { name: 'rows', of: row => count(row.rows), kind: 'num' },
  { name: 'table size', of: row => bytes(row.table_bytes), kind: 'num' },
  { name: 'indexes', of: row => count(row.indexes), kind: 'num' },
  { name: 'index size', of: row => (row.indexes ? bytes(row.index_bytes) : ''), kind: 'num' },
  { name: 'shards', of: row => count(row.shards), kind: 'num' },
  { name: 'seq scans', of: row => count(row.seq_scan), kind: 'num' },
  { name: 'index scans', of: row => count(row.idx_scan), kind: 'num' },
  { name: 'rows read', of: row => count(read(row)), kind: 'num' },
  {
    name: 'rows written',
    of: row => h('span', { title: `${count(row.n_tup_ins)} inserted, ${count(row.n_tup_upd)} updated, ${count(row.n_tup_del)} deleted` }, count(written(row))),
    kind: 'num',
  },
  { name: 'last ANALYZE', of: analyzed, kind: 'key' },
  { name: 'regions', of: row => [row.regions.join(', '), row.locality && h('div', { class: 'soft' }, row.locality)] },
];

function list(rows, redraw) {
  const key = ORDERS[order][1];
  const name = row => `${row.database}.${row.schema_name}.${row.table_name}`.toLowerCase();
  const found = rows.filter(row => name(row).includes(wanted.toLowerCase())).sort((a, b) => key(b) - key(a));
  return [
    h('div', { class: 'tools' },
      chooser('Order by', Object.entries(ORDERS).map(([value, [words]]) => [value, words]), order, value => { order = value; redraw(); }),
      finder(wanted, value => { wanted = value; redraw(); })),
    table(COLUMNS, found, wanted ? 'No table has this in its name.' : 'There are no tables.'),
  ];
}

export const tables = {
  title: 'Tables',
  views: ['table_statistics'],
  every: 10000,
  show: ({ table_statistics }, redraw) => [
    section('Tables of all databases',
      'The 1,000 largest. Rows and sizes are estimates for one replica. Indexes do not include the primary key. Scans, reads and writes count from each node’s start.',
      shown(table_statistics, 'Tables', rows => list(rows, redraw))),
  ],
};
