# hooks.py takes the navigation from docs/README.md.
site_name: Meridian
docs_dir: ../../docs
strict: true
use_directory_urls: false
hooks: [hooks.py]
not_in_nav: |
  /decisions/0*
  /upgrades.md
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
theme:
  name: material
  # The site loads nothing from other hosts.
  font: false
  features: [navigation.tabs, navigation.footer, navigation.prune, toc.integrate, search.highlight, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
plugins:
  - search:
      # The pages list alerts and metrics without their prefixes. Words match by prefix, so "a" would match most pages.
      separator: '[\s\-,:;!?=\[\]()"`/]+|\.(?!\d)|Meridian(?=[A-Z])|meridian_|\ba\b'
markdown_extensions:
  - pymdownx.superfences
  - pymdownx.tasklist
  - toc:
      permalink: true
      # GitHub's anchors, so that each link works in both places.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
