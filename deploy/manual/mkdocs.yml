# The site of `make docs`. Its navigation comes from node/docs/README.md: see hooks.py.
site_name: Conclave
docs_dir: ../../node/docs
hooks: [hooks.py]
use_directory_urls: false

# A broken link, a missing heading, or a page that the index lacks fails the build.
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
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
