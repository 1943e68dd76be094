//! Collects the inputs of a rendered replica that viewers must not see.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use smr_model::{EngineSpec, Mask, MountKind, ReplicaKey, masked_values, spec::ContainersSpec};

use super::{INIT_PATH, ProbeCheck, Rendered};

/// The masked fields that may contain templates. What counts for them is the rendered value.
const RENDERED_FIELDS: [&str; 5] = ["envs", "configuration", "readiness", "liveness", "members"];

/// Adds to the values that the templates have looked up.
pub(super) fn collect(
    key: &ReplicaKey,
    main: &ContainersSpec,
    init: Option<&ContainersSpec>,
    rendered: &Rendered,
    mask: &mut Mask,
) {
    container("spec", &rendered.main, mask);
    mask_commands("spec", main, mask);
    if let Some((init, rendered_init)) = init.zip(rendered.init.as_ref()) {
        container(INIT_PATH, rendered_init, mask);
        mask_commands(INIT_PATH, init, mask);
    }
    for auth in rendered.auth.iter().chain(&rendered.init_auth) {
        mask.add_secret("registryAuth", &auth.password);
    }
    for probe in rendered.readiness.iter().chain(&rendered.liveness).chain(&rendered.primary) {
        let field = format!("check `{}`", probe.name);
        mask.add_public(field.clone());
        match &probe.check {
            ProbeCheck::Command(words) => words.iter().for_each(|it| mask.add_input(&field, it)),
            ProbeCheck::Url { url, body, .. } => {
                for value in body.values() {
                    mask.add_input(&field, value);
                }
                mask.add_input(&field, url.rsplit_once('@').map_or("", |it| it.0));
            }
            ProbeCheck::Tcp(port) => mask.add_public(port.to_string()),
            ProbeCheck::Healthcheck => {}
        }
    }
    mask.add_public(format!("containers/{}/{}", key.group, key.generated_name()));
    mask.add_public(key.object().short());
    for port in &rendered.ports {
        mask.add_public(port.host.clone());
    }
}

/// Adds the masked fields that are used as written: the commands of the container, its health check,
/// its jobs and its backup. `at` is the path of `spec` in the definition.
pub fn mask_commands(at: &str, spec: &ContainersSpec, mask: &mut Mask) {
    for (path, text) in masked_values(spec) {
        let is_rendered = RENDERED_FIELDS.iter().any(|field| path.starts_with(field));
        let is_program = path.ends_with("[0]") && is_program_path(&text);
        if !is_rendered && !is_program {
            mask.add_input(&format!("{at}.{path}"), &text);
        }
    }
}

fn container(at: &str, spec: &EngineSpec, mask: &mut Mask) {
    for (i, variable) in spec.env.iter().enumerate() {
        mask.add_variable(&format!("{at}.envs[{i}]"), variable);
    }
    for (i, secret) in spec.secrets.iter().enumerate() {
        let (field, file) = (format!("{at}.secrets[{i}]"), &secret.file);
        mask.add_secret(&field, &file.content);
        if let Some(bytes) = STANDARD.decode(&file.content).ok().filter(|_| file.base64) {
            mask.add_secret(&field, &String::from_utf8_lossy(&bytes));
        }
        mask.add_public(file.path.clone());
    }
    let volumes = spec.mounts.iter().filter(|it| it.kind == MountKind::Volume).map(|it| &it.source);
    let targets = spec.mounts.iter().map(|it| &it.target);
    for name in [&spec.name, &spec.image].into_iter().chain(volumes).chain(targets) {
        mask.add_public(name.clone());
    }
}

/// A misspelled program is the most common reason why a container does not start, so its path stays
/// readable. A whole command line in one word, or a token, does not pass as a path.
pub(crate) fn is_program_path(word: &str) -> bool {
    let is_plain = |it: u8| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'/' | b'.' | b'_' | b'-');
    (word.starts_with('/') || word.starts_with("./")) && word.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::is_program_path;

    #[test]
    fn only_the_plain_path_of_a_program_stays_readable() {
        assert!(is_program_path("/app/start.sh") && is_program_path("./run"));
        for word in ["hunter2", "/bin/server --password hunter2", "/q3Zx+k9=", "PASSWORD=/a"] {
            assert!(!is_program_path(word), "{word}");
        }
    }
}
