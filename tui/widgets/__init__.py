"""What several pages use: tables, dialogs, header and footer. Start at `rows`."""
