-- migrate:up
CREATE TYPE ticket_state AS ENUM ('held', 'paid');
CREATE TABLE events (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, title text NOT NULL, sold int NOT NULL DEFAULT 0);
CREATE TABLE tickets (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    event_id bigint NOT NULL REFERENCES events ON DELETE CASCADE,
    seat int NOT NULL,
    price numeric(6, 2) CHECK (price >= 0),
    state ticket_state NOT NULL DEFAULT 'held'
);
CREATE FUNCTION count_ticket() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE events SET sold = sold + 1 WHERE id = NEW.event_id;
    RETURN NULL;
END $$;
CREATE TRIGGER counted AFTER INSERT ON tickets FOR EACH ROW EXECUTE FUNCTION count_ticket();
INSERT INTO events (title) SELECT 'Concert ' || n FROM generate_series(1, 4) n;

-- migrate:down
DROP TABLE tickets, events;
DROP FUNCTION count_ticket;
DROP TYPE ticket_state;
