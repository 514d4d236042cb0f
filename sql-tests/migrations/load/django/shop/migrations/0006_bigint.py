from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0005_foreign_key")]
    operations = [
        migrations.AlterField("order", "id", models.BigAutoField(primary_key=True)),
    ]
