import uuid

import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("library", "0001_authors")]
    operations = [
        migrations.RenameModel("Writer", "Author"),
        migrations.CreateModel(
            "Book",
            [
                ("id", models.UUIDField(default=uuid.uuid4, editable=False, primary_key=True, serialize=False)),
                ("isbn", models.CharField(max_length=10)),
                ("title", models.TextField()),
                (
                    "shelf",
                    models.ForeignKey(
                        null=True, on_delete=django.db.models.deletion.PROTECT, to="library.shelf"
                    ),
                ),
            ],
        ),
        migrations.AddField(
            "Shelf",
            "within",
            models.ForeignKey(
                null=True,
                on_delete=django.db.models.deletion.SET_NULL,
                related_name="parts",
                to="library.shelf",
            ),
        ),
    ]
