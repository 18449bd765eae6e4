"""The terminal UI: what `atoll top` shows, and the live view of `atoll dev`.

`source` delivers the events of GET /v1/events, `state` derives everything known from them, and `app` draws the current
page. Start reading there.

top, page, pages           what widgets may ask of the app; the base of every page; the pages by their keys
reading, model, journal    from JSON to the records of `peer.base.reports`, and from these to what is drawn
troubles, terminal, clean  errors; what the terminal can show; escaping text from elsewhere

widgets/     what several pages use: tables, dialogs, header and footer
commands/    actions on peers, and the command palette
dashboard/   page 1, the overview: `tiling` places the panels, and the other modules word them
members/     pages 2 and 4: the peers, and which of them see each other
partitions/  page 3: the map of partitions, and where a key is stored
background/  page 5: self-healing and the workers
logs/        page 6: the journals of all peers
browser/     page 7: buckets, objects and downloads

Requests go through the public client. The peers judge and word the cluster's state, and this package shows what they send.
"""
