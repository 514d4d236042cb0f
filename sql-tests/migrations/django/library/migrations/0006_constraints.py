from django.db import migrations, models
from django.db.models import F, Q
from django.db.models.functions import Lower


class Migration(migrations.Migration):
    dependencies = [("library", "0005_loans")]
    operations = [
        migrations.AddConstraint("Author", models.UniqueConstraint(Lower("name"), F("born"), name="author_once")),
        migrations.AddConstraint(
            "Book", models.CheckConstraint(condition=Q(pages__lt=20000), name="book_pages")
        ),
        migrations.AddConstraint(
            "Loan",
            models.UniqueConstraint(fields=("book",), condition=Q(until__isnull=True), name="lent_once"),
        ),
        migrations.AddConstraint(
            "Loan",
            models.CheckConstraint(
                condition=Q(until__isnull=True) | Q(until__gte=F("since")), name="loan_ends"
            ),
        ),
        migrations.AddIndex("Book", models.Index(fields=["shelf", "-added"], name="book_newest")),
    ]
