"""The terminal UI: what `atoll top` shows, and the live view of `atoll dev`.

`source` delivers the events of GET /v1/events, `state` derives everything known from them, and `app` draws the current
page. Start reading there.

    top  page  pages         what widgets may ask of the app; the base of every page; the pages by their keys
    overview peers ring views repair log objects      the pages 1 to 7
    acting  actions  dialog  palette  help            what the user does: actions on peers, questions, commands
    breaking                                          deliberate failures, in clusters of `atoll dev`
    header  footer  newest  troubles  terminal  clean   above and below every page; errors; escaping text from elsewhere
    rows  mapview  matrix  ringview  facts  reasons  answers   widgets; long tables are `Rows`
    peerview  lookup  fetching  saving                the page of one peer; where a key is stored; downloads

Pure modules, from JSON to what is drawn: `fields`, `model`, `circle`, `partitions`, `heatmap`, `beliefs`, `found`,
`journal`, `logrows`, `workers`, `workercommands`, `repairing`, `peerfacts`, `objectwords`, `ringwords`, `summary`,
`remedies`, `spark`, `listing`.

Requests go through the public client. Of `peer/` this package imports only `peer.client`, `peer.errors` and the table
`peer.base.remedies`.
"""
