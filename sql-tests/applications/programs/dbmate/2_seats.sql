-- migrate:up transaction:false
CREATE UNIQUE INDEX CONCURRENTLY one_for_a_seat ON tickets (event_id, seat);

-- migrate:down transaction:false
DROP INDEX CONCURRENTLY one_for_a_seat;
