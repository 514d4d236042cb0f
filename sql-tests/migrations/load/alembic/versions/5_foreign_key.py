"""The shop of an order exists."""

from alembic import op

revision = "5"
down_revision = "4"


def upgrade() -> None:
    op.create_foreign_key("of_a_shop", "orders", "shops", ["shop_id"], ["id"])
