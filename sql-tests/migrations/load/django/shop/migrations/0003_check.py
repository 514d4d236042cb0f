from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0002_index")]
    operations = [
        migrations.AddConstraint("order", models.CheckConstraint(condition=models.Q(total__gte=0), name="no_refunds")),
    ]
