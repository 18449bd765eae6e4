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

Pure modules: `reading` turns JSON into the records of `peer.reports`. From these to what is drawn: `model`, `machines`,
`circle`, `heatmap`, `found`, `journal`, `logrows`, `workers`, `workercommands`, `peerfacts`, `objectwords`,
`ringwords`, `spark`, `listing`.

Requests go through the public client. The peers judge the cluster's state; for the answers of an older one, this package
calls their judges in `peer.status`.
"""
