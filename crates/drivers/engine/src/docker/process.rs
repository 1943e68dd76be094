//! Maps a definition's entrypoint and command to the engine's override rules.
//!
//! A custom entrypoint discards the image's command, but an empty one does not. So the command can
//! be cleared only by also setting an entrypoint, if necessary the image's own.

use smr_model::{EngineSpec, spec::is_emptied};

use super::DockerEngine;
use crate::error::Error;

/// The entrypoint and command of a create request.
pub(super) type Process = (Option<Vec<String>>, Option<Vec<String>>);

/// Returns the entrypoint and command to request. An entrypoint of one empty string means none,
/// without falling back to the image's.
pub(super) fn process(spec: &EngineSpec) -> Process {
    let explicit = |list: &[String]| (!list.is_empty() && !is_emptied(list)).then(|| list.to_vec());
    let (entrypoint, command) = (explicit(&spec.entrypoint), explicit(&spec.command));
    if !is_emptied(&spec.entrypoint) {
        return (entrypoint, command);
    }
    let nothing = is_emptied(&spec.command).then(String::new);
    (Some(nothing.into_iter().collect()), command)
}

impl DockerEngine {
    /// Returns the entrypoint that must accompany a cleared command, or `None` if none has to be
    /// added.
    pub(super) async fn missing_entrypoint(
        &self,
        spec: &EngineSpec,
    ) -> Result<Option<Vec<String>>, Error> {
        if !is_emptied(&spec.command) || !spec.entrypoint.is_empty() {
            return Ok(None);
        }
        let own = self.connection.image_config(&spec.image).await?.entrypoint.unwrap_or_default();
        Ok(Some(if own.is_empty() { vec![String::new()] } else { own }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_list_does_not_fall_back_to_the_image() {
        let list = |text: &str| match text {
            "" => Vec::new(),
            "[]" => vec![String::new()],
            word => vec![word.to_owned()],
        };
        for (entrypoint, command, expected) in [
            ("", "", (None, None)),
            ("sh", "", (Some(vec!["sh"]), None)),
            ("", "ls", (None, Some(vec!["ls"]))),
            ("[]", "", (Some(vec![]), None)),
            ("[]", "ls", (Some(vec![]), Some(vec!["ls"]))),
            ("sh", "[]", (Some(vec!["sh"]), None)),
            ("[]", "[]", (Some(vec![""]), None)),
        ] {
            let (entrypoint, command) = (list(entrypoint), list(command));
            let spec = EngineSpec { entrypoint, command, ..EngineSpec::default() };
            let text = |list: Option<Vec<&str>>| {
                list.map(|words| words.into_iter().map(str::to_owned).collect::<Vec<_>>())
            };
            assert_eq!(process(&spec), (text(expected.0), text(expected.1)));
        }
    }
}
