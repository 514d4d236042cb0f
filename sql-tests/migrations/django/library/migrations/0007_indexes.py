from django.contrib.postgres.operations import AddIndexConcurrently
from django.db import migrations, models
from django.db.models import Q


class Migration(migrations.Migration):
    atomic = False
    dependencies = [("library", "0006_constraints")]
    operations = [
        AddIndexConcurrently(
            "Book", models.Index(fields=["title"], name="book_title", opclasses=["text_pattern_ops"])
        ),
        AddIndexConcurrently(
            "Book",
            models.Index(fields=["added"], name="book_long", condition=Q(pages__gt=500), include=["isbn"]),
        ),
    ]
