"""Foreign keys with their actions. A child and its parent have the same owner."""

from feature import Feature

KEY = "ADD CONSTRAINT @t_of_tenant FOREIGN KEY (tenant) REFERENCES tenants"
# A round is one transaction on PostgreSQL, which would check an orphan again at its second update.
NO_ORPHANS = "LOCK tenants, @t; DELETE FROM @t WHERE tenant NOT IN (SELECT tenant FROM tenants)"

FEATURE = Feature(
    setup=[
        f"ALTER TABLE items {KEY.replace('@t', 'items')} ON DELETE CASCADE ON UPDATE CASCADE",
        "CREATE TABLE badges (holder int PRIMARY KEY,"
        " tenant int CONSTRAINT of_badge REFERENCES tenants ON DELETE SET NULL)",
    ],
    writes=[
        "DELETE FROM tenants WHERE tenant = @tenant AND v % 4 = @v % 4",
        "INSERT INTO badges VALUES (@tenant, @neighbour) ON CONFLICT (holder) DO UPDATE SET tenant = excluded.tenant",
    ],
    changes=[
        f"ALTER TABLE @t {KEY}{{| ON DELETE CASCADE}}",
        f"{NO_ORPHANS}; ALTER TABLE @t {KEY} NOT VALID / ALTER TABLE @t VALIDATE CONSTRAINT @t_of_tenant",
        f"{NO_ORPHANS}; ALTER TABLE @t {KEY} ON DELETE CASCADE",
        "ALTER TABLE badges DROP CONSTRAINT IF EXISTS of_badge,"
        " ADD CONSTRAINT of_badge FOREIGN KEY (tenant) REFERENCES tenants ON DELETE {SET NULL|RESTRICT}",
        "ALTER TABLE @t DROP CONSTRAINT @t_of_tenant",
    ],
)
