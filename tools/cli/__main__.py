"""`python -m tools.cli`: runs the command line without the installed script."""

from tools.cli.root import main

main()
