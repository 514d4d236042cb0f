-- migrate:up
ALTER TABLE tickets ADD booked_at timestamptz NOT NULL DEFAULT now(), ALTER price TYPE numeric(10, 2);
CREATE VIEW sales AS
    SELECT e.title, e.sold, sum(t.price) AS income FROM events e JOIN tickets t ON t.event_id = e.id GROUP BY e.id;
COMMENT ON VIEW sales IS 'Income by event';

-- migrate:down
DROP VIEW sales;
ALTER TABLE tickets DROP booked_at;
