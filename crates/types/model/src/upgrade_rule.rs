//! The upgrade rule: a release works with the release before it, and refuses older programs.

/// The feature level of the previous release.
pub const PREVIOUS_LEVEL: u32 = 24;
/// The major and minor version of the previous release.
const PREVIOUS_VERSION: (u32, u32) = (0, 6);

/// What a program says about its age.
#[derive(Debug, Clone, Copy)]
pub enum ProgramAge<'a> {
    /// Its feature level.
    Level(u32),
    /// Its version. Only one of the form `X.Y.Z` counts, because a custom build may have any name.
    Version(&'a str),
}

/// A node or client is older than the previous release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{who} is older than smr {previous}, the oldest version that this one works with; upgrade clients directly, and \
     nodes to {previous} first, one by one; or raise `down_after`, stop all nodes, replace their binaries and start \
     them together",
    previous = format!("{}.{}", PREVIOUS_VERSION.0, PREVIOUS_VERSION.1)
)]
pub struct TooOld {
    who: String,
}

/// Checks that this binary works with another program, which `who` names for the message.
///
/// # Errors
/// If the program is older than the previous release.
pub fn require_supported(age: ProgramAge<'_>, who: impl FnOnce() -> String) -> Result<(), TooOld> {
    let is_too_old = match age {
        ProgramAge::Level(level) => level < PREVIOUS_LEVEL,
        ProgramAge::Version(text) => release_of(text).is_some_and(|it| it < PREVIOUS_VERSION),
    };
    if is_too_old { Err(TooOld { who: who() }) } else { Ok(()) }
}

fn release_of(version: &str) -> Option<(u32, u32)> {
    let numbers: Vec<u32> = version.split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    let [major, minor, _] = numbers[..] else { return None };
    Some((major, minor))
}

#[cfg(test)]
mod tests {
    use super::{ProgramAge::*, *};

    #[test]
    fn only_programs_before_the_previous_release_are_refused() {
        let check = |age| require_supported(age, || "node `n1`".to_owned());

        for age in [Level(0), Level(PREVIOUS_LEVEL - 1), Version("0.1.0")] {
            let message = check(age).unwrap_err().to_string();
            assert!(message.starts_with("node `n1` is older than smr 0."), "{message}");
        }
        for version in [env!("CARGO_PKG_VERSION"), "0.99.0", "1.0.0", "0.1.0-rack.7", ""] {
            assert_eq!(check(Version(version)), Ok(()), "{version}");
        }
        assert_eq!(check(Level(PREVIOUS_LEVEL)), Ok(()));
    }
}
