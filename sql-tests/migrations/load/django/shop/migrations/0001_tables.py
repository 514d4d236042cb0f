from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel("Shop", [("id", models.AutoField(primary_key=True))], {"db_table": "shops"}),
        migrations.CreateModel(
            "Order",
            [
                ("id", models.AutoField(primary_key=True)),
                ("shop", models.IntegerField(db_column="shop_id")),
                ("code", models.CharField(max_length=40)),
                ("total", models.IntegerField()),
            ],
            {"db_table": "orders"},
        ),
        migrations.CreateModel(
            "Line",
            [("id", models.AutoField(primary_key=True)), ("order", models.ForeignKey("Order", models.CASCADE))],
            {"db_table": "lines"},
        ),
    ]
