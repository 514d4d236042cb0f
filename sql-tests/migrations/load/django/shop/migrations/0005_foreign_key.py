from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0004_unique")]
    operations = [
        migrations.AlterField("order", "shop", models.ForeignKey("Shop", models.CASCADE, db_column="shop_id")),
    ]
