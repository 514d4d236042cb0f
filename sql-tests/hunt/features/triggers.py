"""Triggers that change a row, or copy it into another table."""

from feature import Feature, Sql

FEATURE = Feature(
    covers=["EventTrigger"],
    setup=[
        "CREATE TABLE trail (tenant int, v numeric, operation text); ALTER TABLE trail REPLICA IDENTITY FULL",
        "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.w := 5; RETURN NEW; END $$",
        """CREATE FUNCTION follow() RETURNS trigger LANGUAGE plpgsql
           AS $$ BEGIN INSERT INTO trail VALUES (OLD.tenant, OLD.v, TG_OP); RETURN NULL; END $$""",
        "CREATE TRIGGER follow AFTER UPDATE OR DELETE ON orders FOR EACH ROW EXECUTE FUNCTION follow()",
        "CREATE FUNCTION notice() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'DDL'; END $$",
        Sql("CREATE EVENT TRIGGER notice ON ddl_command_end EXECUTE FUNCTION notice()", as_root=True),
    ],
    changes=[
        "CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON @t FOR EACH ROW EXECUTE FUNCTION stamp()",
        "CREATE TRIGGER follow AFTER DELETE ON @t FOR EACH ROW EXECUTE FUNCTION follow();"
        " INSERT INTO trail SELECT tenant, v, 'copy' FROM @t",
        "ALTER TABLE @t {DIS|EN}ABLE TRIGGER follow",
        "DROP TRIGGER {stamp|follow} ON @t",
    ],
    facts="SELECT evtname FROM pg_event_trigger",
)
