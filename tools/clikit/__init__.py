"""What all commands share. It has no command of its own.

`common_options.current()` returns the options that all commands take, `session.connect()` a client made from them. `output`
prints records as `-o` asks for, and `exits` turns an error into an exit code. With `rules` a command states which of its
options need or exclude others. `parallel` and `progress` run and show many transfers. `habits` has the advice for
commands and options of other programs. `audience` says who will see the files that a command stores. `localtree`
reads and writes local folders, with `folders` for what differs between systems and disks. `tree_writer` turns objects into
files, folders and links, by the rules in `permissions`.
`user_files` reads the JSON files that a command is given, and expands `~` in paths.
`toml_edits` checks an edited TOML file before it is written. `variables` finds misspelt environment variables.
`recovery_kit` reads and writes recovery kits and invitations, and `unwrap` repairs one that a mail program has wrapped.
`setup_state` is the progress that `atoll setup` keeps between its runs.
"""
