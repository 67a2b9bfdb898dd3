# Zensical's settings for `make docs`. stage.py adds the navigation, from node/docs/README.md.
site_name: Conclave
docs_dir: pages
use_directory_urls: false

validation:
  invalid_links: true
  invalid_link_anchors: true

theme:
  # The site loads nothing from other hosts.
  font: false
  features: [navigation.tabs, navigation.sections, navigation.footer, search.highlight]

markdown_extensions:
  - pymdownx.superfences
  - pymdownx.tasklist
  - sane_lists
  - toc:
      permalink: true
      # The same anchors as on GitHub and GitLab.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
