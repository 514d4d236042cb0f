from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0003_check")]
    operations = [
        migrations.AlterField("order", "code", models.CharField(max_length=40, unique=True)),
    ]
