from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_tables")]
    operations = [
        migrations.AddIndex("order", models.Index(fields=["total"], name="by_total")),
    ]
