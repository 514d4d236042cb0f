"""Columns of enums and domains, whose definitions change under the rows."""

from feature import Feature

FEATURE = Feature(
    covers=["Type", "Cast"],
    setup=[
        "CREATE TYPE mood AS ENUM ('calm', 'glad')",
        "CREATE DOMAIN amount AS int",
        "CREATE FUNCTION rank_of(mood) RETURNS int LANGUAGE sql IMMUTABLE RETURN 1",
        "CREATE CAST (mood AS int) WITH FUNCTION rank_of(mood)",
        "ALTER TABLE orders ADD mood mood DEFAULT 'calm', ADD amount amount DEFAULT 1",
    ],
    writes=["UPDATE orders SET mood = '{calm|glad}', amount = @v + mood::int WHERE tenant = @tenant AND id = @id"],
    changes=[
        "ALTER TYPE mood ADD VALUE 'mood @v' BEFORE 'glad'",
        "ALTER DOMAIN amount ADD CONSTRAINT small CHECK (VALUE < {800|2000})",
        "ALTER DOMAIN amount DROP CONSTRAINT small",
        "CREATE INDEX orders_by_mood ON orders (mood, amount)",
        "ALTER TABLE @t ALTER w TYPE amount",
    ],
    facts="SELECT string_agg(enumlabel, ' ' ORDER BY enumsortorder) FROM pg_enum",
)
