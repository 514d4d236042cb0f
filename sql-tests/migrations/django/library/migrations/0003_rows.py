from django.db import migrations


def fill(apps, _):
    Author, Book, Shelf = (apps.get_model("library", name) for name in ("Author", "Book", "Shelf"))
    hall = Shelf.objects.create(code="hall", metres=40)
    left = Shelf.objects.create(code="left", metres=12, within=hall)
    Author.objects.bulk_create(Author(name=f"Author {n}", year=1900 + n) for n in range(50))
    Book.objects.bulk_create(Book(isbn=f"{n:010}", title=f"Book {n}", shelf=left) for n in range(100))


def clear(apps, _):
    for name in ("Book", "Author", "Shelf"):
        apps.get_model("library", name).objects.all().delete()


class Migration(migrations.Migration):
    dependencies = [("library", "0002_books")]
    operations = [migrations.RunPython(fill, clear)]
