"""Enters five parties, finds them by name, and deletes one."""

import os
import sys

from proteus import Model, config

config.set_trytond(os.environ["TRYTOND_DATABASE__URI"] + os.environ["PGDATABASE"])
Party = Model.get("party.party")
prefix = f"Shop {sys.argv[1]}"
for number in range(5):
    party = Party(name=f"{prefix}-{number}")
    party.addresses.new(city="Liège")
    party.save()
found = Party.find([("rec_name", "ilike", f"{prefix}-%")])
assert len(found) == 5, found
found[0].delete()
