//! Finds pipes whose first command can fail unnoticed.
//!
//! A shell reports only the exit code of a pipe's last command, and `gzip` succeeds without input. Shells
//! are started in many ways, such as `bash -lc`, `gosu db sh -e -c` or `su db -c`, and one within another
//! does not inherit `pipefail`.

/// The programs that run the argument after `-c` in a shell.
const SHELLS: [&str; 10] =
    ["ash", "bash", "dash", "flock", "ksh", "mksh", "runuser", "sh", "su", "zsh"];
/// Bounds the work for a hostile command. Quoting makes deeper nesting impractical.
const MAX_NESTED_SHELLS: usize = 4;

/// Returns whether a command starts a shell that runs a pipe without `pipefail`.
pub(crate) fn has_unchecked_pipe(command: &[String]) -> bool {
    command_has_pipe(command, MAX_NESTED_SHELLS)
}

fn command_has_pipe(words: &[String], depth: usize) -> bool {
    let is_shell = |word: &String| {
        let program = word.rsplit('/').next().unwrap_or_default();
        SHELLS.contains(&program) || matches!(program, "$SHELL" | "${SHELL}")
    };
    let Some(shell) = words.iter().position(is_shell).filter(|_| depth > 0) else { return false };
    let arguments = &words[shell + 1..];

    let Some((position, script)) = find_script(arguments) else { return false };
    let mut is_checked = pipefail_setting(&arguments[..position]).unwrap_or(false);

    for SimpleCommand { words, feeds_pipe } in split(script) {
        if (feeds_pipe && !is_checked) || command_has_pipe(&words, depth - 1) {
            return true;
        }
        if words.first().is_some_and(|program| program == "set") {
            is_checked = pipefail_setting(&words).unwrap_or(is_checked);
        }
    }
    false
}

/// Returns the script among a shell's arguments, and its position. Options may follow `-c`.
fn find_script(arguments: &[String]) -> Option<(usize, &str)> {
    let (mut has_flag, mut is_option_value) = (false, false);

    for (position, word) in arguments.iter().enumerate() {
        if let Some(script) = word.strip_prefix("--command=") {
            return Some((position, script));
        } else if word.starts_with(['-', '+']) {
            let is_short = !word.starts_with("--");
            has_flag |= word == "--command" || (is_short && word.contains('c'));
            is_option_value = is_short && word.contains(['o', 'O']);
        } else if !std::mem::take(&mut is_option_value) && has_flag {
            return Some((position, word));
        }
    }
    None
}

/// Returns whether these options turn `pipefail` on or off, if they mention it.
fn pipefail_setting(options: &[String]) -> Option<bool> {
    let pair = options.windows(2).rfind(|pair| pair[1] == "pipefail" && pair[0].contains('o'))?;
    Some(pair[0].starts_with('-'))
}

/// The words between two operators of a script, without their quotes.
#[derive(Default)]
struct SimpleCommand {
    words: Vec<String>,
    /// Whether `|` follows.
    feeds_pipe: bool,
}

/// Splits a script at its operators. Libraries that split shell words drop the quotes, which tell the
/// pipe in `a|b` from the pattern in `grep 'a|b'`.
fn split(script: &str) -> Vec<SimpleCommand> {
    let (mut commands, mut command, mut word) =
        (Vec::new(), SimpleCommand::default(), String::new());
    let mut characters = script.chars().chain(['\n']).peekable();

    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(characters.next().filter(|it| *it != '\n')),
            '\'' => word.extend(characters.by_ref().take_while(|it| *it != '\'')),
            '"' => {
                while let Some(quoted) = characters.next().filter(|it| *it != '"') {
                    word.extend(if quoted == '\\' { characters.next() } else { Some(quoted) });
                }
            }
            '#' if word.is_empty() => while characters.next_if(|it| *it != '\n').is_some() {},
            '|' if word.ends_with('>') => word.push(character),
            ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' | '`' => {
                command.words.extend(Some(std::mem::take(&mut word)).filter(|it| !it.is_empty()));
                if !matches!(character, ' ' | '\t') {
                    command.feeds_pipe = character == '|' && characters.next_if_eq(&'|').is_none();
                    commands.push(std::mem::take(&mut command));
                }
            }
            _ => word.push(character),
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_unchecked(command: &[&str]) -> bool {
        has_unchecked_pipe(&command.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_pipe_is_found_however_its_shell_is_started() {
        for command in [
            &["sh", "-c", "dump|gzip"][..],
            &["/bin/sh", "-e", "-c", "dump | gzip"],
            &["bash", "-lc", "dump 2>&1 | gzip"],
            &["sh", "-c", "-e", "--", "dump | gzip"],
            &["bash", "-c", "-o", "errexit", "dump |& gzip"],
            &["ionice", "-c", "3", "gosu", "db", "sh", "-c", "dump | gzip"],
            &["su", "-", "db", "--command=dump | gzip"],
            &["sh", "-c", "(dump) | gzip"],
            &["sh", "-c", "dump | gzip # needs pipefail"],
            &["sh", "-c", "dump | gzip; set -o pipefail"],
            &["bash", "-o", "pipefail", "-c", "set +o pipefail\ndump | gzip"],
            &["sh", "-c", "set -o pipefail; su db -c \"dump | gzip\""],
        ] {
            assert!(is_unchecked(command), "{command:?}");
        }
    }

    #[test]
    fn a_checked_pipe_and_other_bars_pass() {
        for command in [
            &["sh", "-c", "set -o pipefail; dump | gzip"][..],
            &["sh", "-c", "set -euo pipefail && dump | gzip"],
            &["bash", "-eo", "pipefail", "-c", "dump | gzip"],
            &["su", "db", "-c", "bash -o pipefail -c 'dump | gzip'"],
            &["sh", "-c", "dump || exit 1"],
            &["sh", "-c", "dump --tables 'a|b' --where \"c|d\" e\\|f >|/dev/stdout # g | h"],
            &["psql", "-c", "copy a to stdout delimiter '|'"],
        ] {
            assert!(!is_unchecked(command), "{command:?}");
        }
    }
}
