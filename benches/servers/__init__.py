"""Servers that the benchmarks start on loopback, each in a temporary folder."""
