"""Foreign keys with their actions. A child and its parent have the same owner."""

from feature import Feature

KEY = "ADD CONSTRAINT @t_of_tenant FOREIGN KEY (tenant) REFERENCES tenants"
# A round is one transaction on PostgreSQL, which would check an orphan again at its second update.
NO_ORPHANS = "LOCK tenants, @t; DELETE FROM @t WHERE tenant NOT IN (SELECT tenant FROM tenants)"

FEATURE = Feature(
    setup=[f"ALTER TABLE items {KEY.replace('@t', 'items')} ON DELETE CASCADE ON UPDATE CASCADE"],
    writes=["DELETE FROM tenants WHERE tenant = @tenant AND v % 4 = @v % 4"],
    changes=[
        f"ALTER TABLE @t {KEY}{{| ON DELETE CASCADE}}",
        f"{NO_ORPHANS}; ALTER TABLE @t {KEY} NOT VALID / ALTER TABLE @t VALIDATE CONSTRAINT @t_of_tenant",
        f"{NO_ORPHANS}; ALTER TABLE @t {KEY} ON DELETE CASCADE",
        "ALTER TABLE @t DROP CONSTRAINT @t_of_tenant",
    ],
)
