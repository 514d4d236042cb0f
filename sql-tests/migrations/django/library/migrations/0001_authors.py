from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    dependencies = []
    operations = [
        migrations.CreateModel(
            "Writer",
            [
                ("id", models.AutoField(primary_key=True, serialize=False, auto_created=True, verbose_name="ID")),
                ("name", models.CharField(max_length=60)),
                ("year", models.IntegerField(null=True)),
            ],
        ),
        migrations.CreateModel(
            "Shelf",
            [
                ("code", models.SlugField(primary_key=True, max_length=12, serialize=False)),
                ("metres", models.IntegerField(default=1)),
            ],
        ),
    ]
