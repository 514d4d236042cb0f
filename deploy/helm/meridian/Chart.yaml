apiVersion: v2
name: meridian
description: A distributed SQL database that speaks the Postgres protocol
type: application
version: 0.6.0
appVersion: 0.6.0
