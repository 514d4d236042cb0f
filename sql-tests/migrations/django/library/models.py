"""A library's catalogue, as it is after all migrations."""

import uuid

from django.conf import settings
from django.contrib.postgres.fields import ArrayField
from django.db import models
from django.db.models import F, Q
from django.db.models.functions import Lower, Now


class Author(models.Model):
    name = models.CharField(max_length=120, db_index=True)
    born = models.DateField(null=True)
    name_lower = models.GeneratedField(
        expression=Lower("name"), output_field=models.CharField(max_length=120), db_persist=True
    )

    class Meta:
        db_table_comment = "People who write."
        constraints = [models.UniqueConstraint(Lower("name"), "born", name="author_once")]


class Shelf(models.Model):
    code = models.SlugField(primary_key=True, max_length=12)
    within = models.ForeignKey("self", models.SET_NULL, null=True, related_name="parts")
    metres = models.DecimalField(max_digits=8, decimal_places=2, default=1)


class Book(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4, editable=False)
    isbn = models.CharField(max_length=13, unique=True, db_comment="Without hyphens.")
    title = models.TextField()
    writers = models.ManyToManyField(Author, through="Writing")
    shelf = models.ForeignKey(Shelf, models.PROTECT, null=True)
    keywords = ArrayField(models.CharField(max_length=30), default=list)
    pages = models.PositiveIntegerField(db_default=0)
    added = models.DateTimeField(db_default=Now())

    class Meta:
        indexes = [
            models.Index(fields=["shelf", "-added"], name="book_newest"),
            models.Index(fields=["title"], name="book_title", opclasses=["text_pattern_ops"]),
            models.Index(fields=["added"], name="book_long", condition=Q(pages__gt=500), include=["isbn"]),
        ]
        constraints = [models.CheckConstraint(condition=Q(pages__lt=20000), name="book_pages")]


class Writing(models.Model):
    author = models.ForeignKey(Author, models.CASCADE)
    book = models.ForeignKey(Book, models.CASCADE)
    share = models.FloatField(default=1.0)

    class Meta:
        unique_together = [("author", "book")]


class Loan(models.Model):
    book = models.ForeignKey(Book, models.CASCADE, db_index=False)
    reader = models.ForeignKey(settings.AUTH_USER_MODEL, models.CASCADE, related_name="+")
    since = models.DateTimeField(auto_now_add=True)
    until = models.DateTimeField(null=True)
    reminded = models.DurationField(null=True)

    class Meta:
        constraints = [
            models.UniqueConstraint(fields=["book"], condition=Q(until__isnull=True), name="lent_once"),
            models.CheckConstraint(condition=Q(until__isnull=True) | Q(until__gte=F("since")), name="loan_ends"),
        ]
