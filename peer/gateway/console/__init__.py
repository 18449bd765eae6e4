"""The console: a drive for users and a control room for operators, in one page that every peer serves at its API port.

pages      the files of the page, `web/`, in memory
linkpage   the page that a share link opens
previews/  small forms of pictures, made in other processes
bidi       makes characters visible that change the order of a name
headers    what browsers may do with the page, and with what users stored
lab        failures on purpose, for clusters of `atoll dev`

The source of the page is in `web/`: plain modules, without a build, beginning with `web/start.js`. Its libraries are in
`web/vendor/`. Requests that only the page sends are handled in `peer.gateway.api.accounts.console`.
"""
