"""Completion in bash, zsh and fish: the script for each shell, and the answers to it.

A script sends the command line up to the cursor. It gets a line for each candidate: type, word and help text, separated by
tabs. If there are no candidates, the shell completes file names. Earlier versions printed click's own scripts; those are
still answered in click's form.
"""

import os
import re
from typing import Any

from click.shell_completion import (
    BashComplete,
    CompletionItem,
    FishComplete,
    ShellComplete,
    ZshComplete,
    add_completion_class,
    split_arg_string,
)

LINE = "_ATOLL_LINE"
"""The variable with the command line up to the cursor."""
TAIL = "_ATOLL_TAIL"
"""Only from bash: the part of the last word that bash will replace. It begins after a `:` or `=`."""
_CURSOR = "\0"

_BASH = """\
%(complete_func)s() {
    local type word help
    COMPREPLY=()
    while IFS=$'\\t' read -r type word help; do
        case $type in
            plain) COMPREPLY+=("$word") ;;
            path) COMPREPLY+=("$word"); compopt -o filenames ;;
            dir) compopt -o dirnames ;;
        esac
    done <<< "$(_ATOLL_LINE="${COMP_LINE:0:COMP_POINT}" _ATOLL_TAIL="$2" %(complete_var)s=bash_complete "$1" 2>/dev/null)"
    if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == */ ]]; then
        compopt -o nospace
    fi
}
complete -o default -o nosort -F %(complete_func)s %(prog_name)s
"""

_ZSH = """\
#compdef %(prog_name)s
%(complete_func)s() {
    local type word help
    local -a whole whole_help open open_help
    while IFS=$'\\t' read -r type word help; do
        case $type in
            plain|path)
                help="$word${help:+  -- $help}"
                if [[ $word == */ ]]; then
                    open+=("$word"); open_help+=("$help")
                else
                    whole+=("$word"); whole_help+=("$help")
                fi ;;
            dir) _files -/; return ;;
        esac
    done <<< "$(_ATOLL_LINE="${(j: :)words[1,CURRENT-1]} $QIPREFIX$PREFIX" %(complete_var)s=zsh_complete \\
        "${words[1]}" 2>/dev/null)"
    if (( $#whole + $#open == 0 )); then
        [[ $PREFIX == --*=* ]] && compset -P 1 '*='
        _files
        return
    fi
    (( $#open )) && compadd -S '' -l -d open_help -a open
    (( $#whole )) && compadd -l -d whole_help -a whole
    return 0
}
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
    %(complete_func)s "$@"
else
    compdef %(complete_func)s %(prog_name)s
fi
"""

_FISH = """\
function %(complete_func)s
    set -l program (commandline -opc)[1]
    set -l found (_ATOLL_LINE=(commandline -cp | string collect) %(complete_var)s=fish_complete $program 2>/dev/null)
    if test -z "$found"
        set -l word (commandline -ct | string unescape)
        or set word (commandline -ct | string trim --left --chars="'\\"")  # a quote is still open
        set -l option (string match -r -- '^--[^=]+=' "$word")
        set -l start (math 1 + (string length -- "$option"))
        for path in (__fish_complete_path (string sub -s $start -- "$word"))
            echo "$option$path"
        end
    end
    for line in $found
        set -l parts (string split -m 2 \\t -- $line)
        if test $parts[1] = dir
            __fish_complete_directories (commandline -ct)
        else
            printf '%%s\\t%%s\\n' $parts[2] "$parts[3]"
        end
    end
end
complete --no-files --command %(prog_name)s --arguments "(%(complete_func)s)"
"""


class Completion(ShellComplete):
    """What the three shells have in common."""

    def get_completion_args(self) -> tuple[list[str], str]:
        """The words between the program's name and the cursor's word, and the cursor's word."""
        line = os.environ.get(LINE)
        if line is None:
            return super().get_completion_args()
        # _CURSOR keeps an empty last word from being dropped
        *words, last = split_arg_string(line + _CURSOR)
        return words[1:], last.replace(_CURSOR, "")

    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem[str]]:
        """Candidates as whole words, including a leading `--option=`. For bash, without the part of the word that it
        does not replace. Files are left to the shell. Unless the variable named by LINE is set, returns click's own
        candidates."""
        found = super().get_completions(args, incomplete)
        if LINE not in os.environ:
            return found
        option = re.match("--[^=]+=", incomplete)
        before = option[0] if option else ""
        tail = "".join(split_arg_string(os.environ.get(TAIL, incomplete)))
        kept = incomplete.removesuffix(tail) if incomplete.endswith(tail) else ""
        for item in found:
            item.value = (before + item.value).removeprefix(kept)
        return [item for item in found if item.type != "file"]

    def format_completion(self, item: CompletionItem[Any]) -> str:
        """Type, value and help, separated by tabs; click's own format unless the variable named by LINE is set."""
        if LINE not in os.environ:
            return super().format_completion(item)
        return f"{item.type}\t{item.value}\t{' '.join((item.help or '').split())}"


@add_completion_class
class Bash(Completion, BashComplete):
    source_template = _BASH


@add_completion_class
class Zsh(Completion, ZshComplete):
    source_template = _ZSH


@add_completion_class
class Fish(Completion, FishComplete):
    source_template = _FISH
