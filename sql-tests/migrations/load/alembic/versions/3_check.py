"""No total is negative."""

from alembic import op

revision = "3"
down_revision = "2"


def upgrade() -> None:
    op.create_check_constraint("no_refunds", "orders", "total >= 0")
