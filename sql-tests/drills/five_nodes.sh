# Five nodes, so that each lacks some shards. Source it after cluster.sh. The two more nodes take ports up to PORT + 18.

start_five() {
    start_cluster "$binary"
    sql "$(node 1)" -c 'SET CLUSTER SETTING placement.automatic = off'
    for n in 11 12; do
        start $n "$binary"
        await_node $n
    done
}

# Takes one step towards a layout in which shard k of the tables is on the nodes k, k + 1 and k + 2, in a ring. Fails
# unless that layout was reached before.
move_shards() {
    local moves
    moves=$(sql "$(node 1)" -c "
        WITH ring AS (SELECT node_id, row_number() OVER (ORDER BY node_id) AS place FROM meridian.nodes),
        shards AS (SELECT *, row_number() OVER (ORDER BY shard) AS k FROM meridian.shards WHERE table_name IS NOT NULL),
        wrong AS (SELECT shard, node_id, node_id = ANY (replicas) AS has FROM shards, ring
                  WHERE (node_id = ANY (replicas)) <> ((place + 4 * k) % 5 < 3))
        SELECT format('SELECT meridian.move_replica(%s, %s, %s);', a.shard, min(a.node_id), min(b.node_id))
        FROM wrong a JOIN wrong b ON a.shard = b.shard AND a.has AND NOT b.has GROUP BY a.shard") || return
    sql "$(node 1)" <<<"$moves" && [ -z "$moves" ]
}
spread_shards() { patiently move_shards; }
