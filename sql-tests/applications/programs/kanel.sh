#!/bin/bash
# Kanel (JavaScript) writes TypeScript's types for tables, views, domains and functions.
. "$(dirname "$0")/../common.sh"
from_npm kanel@4.0.6
new_harbour
watch_errors
echo 'module.exports = {connection: process.env.DATABASE_URL, schemaNames: ["public"], outputPath: "models",
    generators: [require("kanel").makePgTsGenerator()]}' >kanel.config.js
step generate kanel
expect_text models/public/Visit.ts 'ship_id: ShipId' 'leaves: Date | null'
expect_text models/public/Ship.ts 'Gross tonnage' 'carries: Cargo'
expect_text models/public/InPort.ts 'ship: string'
