"""Pictures of all screens of the console, with a live cluster: `make screens`.

scenes.py       the list of screens
content.py      users, drives and files that look real
taking.py       opens a screen in a browser
__main__.py     the command: a cluster, all pictures, a page that shows them side by side
first.py        the picture in the README
manual.py       the pictures in docs/page.md
racks.py        the cluster for all pictures

`tests/browser/test_screens.py` checks the screens that are cheap to reach with axe.
"""
