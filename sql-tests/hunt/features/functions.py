"""Functions and operators that indexes, constraints and writers rely on."""

from feature import Feature

TIDY = "CREATE OR REPLACE FUNCTION tidy(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT left($1, 2)'"
INDEX = "CREATE INDEX orders_tidy ON orders (tidy(body))"

FEATURE = Feature(
    covers=["Routine", "Operator"],
    setup=[
        TIDY,
        INDEX,
        "CREATE FUNCTION near(numeric, int) RETURNS bool LANGUAGE sql IMMUTABLE RETURN abs($1 - $2) < 30",
        "CREATE OPERATOR ~=~ (FUNCTION = near, LEFTARG = numeric, RIGHTARG = int)",
        """CREATE FUNCTION bump(who int, at @type) RETURNS void LANGUAGE plpgsql
           AS $$ BEGIN UPDATE notes SET v = v + 2 WHERE tenant = who AND id = at; END $$""",
    ],
    writes=[
        "UPDATE orders SET w = 5 WHERE tenant = @tenant AND tidy(body) = left(@v::text, 2)",
        "UPDATE @t SET body = 'near' WHERE tenant = @tenant AND v ~=~ @v",
        "SAVEPOINT f; SELECT bump(@tenant, @id)",
    ],
    changes=[
        "DROP FUNCTION tidy CASCADE",
        f"{TIDY} / {INDEX}",
        "ALTER TABLE @t ADD CONSTRAINT @t_tidy CHECK (tidy(body) <> '?')",
    ],
)
