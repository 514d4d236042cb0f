"""A code names one order."""

from alembic import op

revision = "4"
down_revision = "3"


def upgrade() -> None:
    op.create_unique_constraint("one_code", "orders", ["code"])
