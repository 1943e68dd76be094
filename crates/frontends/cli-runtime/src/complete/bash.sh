_smr_complete_NAME() {
    # Backslashes in the typed word are shell escapes, not part of the name.
    local words=("${COMP_WORDS[@]}") typed="${2//\\/}" space=true candidate
    words[COMP_CWORD]="$typed"
    compopt +o nospace 2>/dev/null && space=false
    COMPREPLY=()
    # Use read to avoid expansion: a name may contain spaces, `*` and `$( )`.
    IFS=$'\v' read -r -d '' -a COMPREPLY < <(
        _CLAP_IFS=$'\v' _CLAP_COMPLETE_INDEX="$COMP_CWORD" _CLAP_COMPLETE_COMP_TYPE="$COMP_TYPE" \
            _CLAP_COMPLETE_SPACE="$space" COMPLETE=bash PROGRAM -- "${words[@]}"
    )
    for candidate in "${COMPREPLY[@]}"; do
        # The shell only quotes candidates that it treats as file names.
        if [[ $candidate == *[^[:alnum:]_./:=@%+,-]* ]]; then
            compopt -o filenames 2>/dev/null
            break
        fi
    done
    if [[ $space == false && ${COMPREPLY-} =~ [=/:]$ ]]; then
        compopt -o nospace
    fi
}
if ((BASH_VERSINFO[0] > 4 || (BASH_VERSINFO[0] == 4 && BASH_VERSINFO[1] >= 4))); then
    complete -o nospace -o bashdefault -o nosort -F _smr_complete_NAME PROGRAM
else
    complete -o nospace -o bashdefault -F _smr_complete_NAME PROGRAM
fi
