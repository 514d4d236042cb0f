"""Virtual columns, UUIDs of version 7, SQL/JSON and any_value, through Django's ORM and its introspection."""

import io
import os

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, models
from django.db.models import AnyValue, Count, F
from django.db.models.functions import UUID7, JSONArray, JSONObject

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()


class Crate(models.Model):
    id = models.UUIDField(primary_key=True, db_default=UUID7())
    label = models.CharField(max_length=20)
    side = models.IntegerField()
    volume = models.GeneratedField(
        expression=F("side") * F("side") * F("side"), output_field=models.IntegerField(), db_persist=False
    )

    class Meta:
        app_label = "harbour"


with connection.schema_editor() as editor:
    editor.create_model(Crate)
crates = [Crate.objects.create(label="tea", side=side) for side in (1, 2, 3)]
assert [crate.id.version for crate in crates] == [7, 7, 7]
assert [crate.volume for crate in Crate.objects.order_by("id")] == [1, 8, 27]

document = JSONObject(label="label", sizes=JSONArray("side", "volume"))
packed = Crate.objects.filter(volume=8).values_list(document, flat=True)
assert list(packed) == [{"label": "tea", "sizes": [2, 8]}]
assert Crate.objects.aggregate(label=AnyValue("label"), n=Count("*")) == {"label": "tea", "n": 3}
assert "Planning Time" in Crate.objects.filter(side=2).explain(format="json", analyze=True, memory=True)

old = Crate._meta.get_field("label")
new = models.CharField(max_length=40, null=True)
new.set_attributes_from_name("label")
with connection.schema_editor() as editor:
    editor.alter_field(Crate, old, new)
inspected = io.StringIO()
call_command("inspectdb", "harbour_crate", stdout=inspected)
assert "max_length=40, blank=True, null=True" in inspected.getvalue(), inspected.getvalue()
