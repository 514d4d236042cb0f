"""The keys of orders get 64 bits."""

import sqlalchemy as sa
from alembic import op

revision = "6"
down_revision = "5"


def upgrade() -> None:
    op.alter_column("orders", "id", existing_type=sa.Integer, type_=sa.BigInteger)
    op.alter_column("lines", "order_id", existing_type=sa.Integer, type_=sa.BigInteger)
