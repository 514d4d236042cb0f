import django.contrib.postgres.fields
import django.db.models.functions.datetime
from django.db import migrations, models


def born(apps, _):
    for author in apps.get_model("library", "Author").objects.exclude(year=None):
        author.born = f"{author.year}-01-01"
        author.save(update_fields=["born"])


class Migration(migrations.Migration):
    dependencies = [("library", "0003_rows")]
    operations = [
        migrations.AlterField("Author", "id", models.BigAutoField(primary_key=True, serialize=False, auto_created=True, verbose_name="ID")),
        migrations.AlterField("Author", "name", models.CharField(db_index=True, max_length=120)),
        migrations.AddField("Author", "born", models.DateField(null=True)),
        migrations.RunPython(born, migrations.RunPython.noop),
        migrations.RemoveField("Author", "year"),
        migrations.AlterField("Shelf", "metres", models.DecimalField(decimal_places=2, default=1, max_digits=8)),
        migrations.AlterField(
            "Book", "isbn", models.CharField(db_comment="Without hyphens.", max_length=13, unique=True)
        ),
        migrations.AddField("Book", "pages", models.PositiveIntegerField(db_default=0)),
        migrations.AddField(
            "Book", "added", models.DateTimeField(db_default=django.db.models.functions.datetime.Now())
        ),
        migrations.AddField(
            "Book",
            "keywords",
            django.contrib.postgres.fields.ArrayField(
                base_field=models.CharField(max_length=30), default=list, size=None
            ),
        ),
    ]
