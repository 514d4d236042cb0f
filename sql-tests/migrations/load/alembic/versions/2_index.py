"""Orders are found by their total."""

from alembic import op

revision = "2"
down_revision = "1"


def upgrade() -> None:
    op.create_index("ix_orders_total", "orders", ["total"])
