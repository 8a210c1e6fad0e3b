"""How Sphinx builds the site. `bin/docs` runs it; the extensions are in `_site/`."""

import sys
from pathlib import Path

import clusterkit

sys.path.insert(0, str(Path(__file__).parent / "_site"))

project = "clusterkit"
release = clusterkit.__version__
extensions = [
    "myst_parser",
    "sphinx.ext.autodoc",
    "sphinx_copybutton",
    "site_docstrings",
    "site_names",
    "site_pages",
    "site_search",
]

# The sources begin at the top of the checkout, so that links to and from the README work
# as they do on a code host.
root_doc = "docs/index"
include_patterns = ["README.md", "docs/**.md", "docs/**.rst", "docs/examples/**"]
exclude_patterns = [".*", "bin", "clusterkit", "tests"]
myst_heading_anchors = 4
suppress_warnings = ["misc.highlighting_failure"]  # excerpts have `…` in them
smartquotes = False  # it would turn the hyphens of an option into a dash

autodoc_default_options = {"show-inheritance": True}
autodoc_member_order = "bysource"
maximum_signature_line_length = 96
python_use_unqualified_type_names = True
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"clusterkit {release}"
html_static_path = ["_site/static"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
html_domain_indices = False
html_theme_options = {"top_of_page_buttons": []}
copybutton_exclude = ".gp, .go"  # the prompts and the output of a console
