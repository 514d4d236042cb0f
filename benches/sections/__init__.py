"""The sections of benches/figures.py. Each starts its own servers, and returns plain numbers."""
