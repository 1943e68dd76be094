//! The platforms that images are built for, which placement uses as a filter, and the architectures of the
//! nodes.

use std::collections::BTreeSet;

use smr_model::{Definition, Spec};
use smr_planning::{GenerationInputs, Resolved};
use smr_scheduler::runs_natively;

use crate::{Error, ImagesHandle, images::pushed::is_from_docker};

/// Returns a definition's `placement.platforms`.
pub fn declared_platforms(definition: &Definition) -> &[String] {
    match &definition.spec {
        Spec::Containers(spec, _) => spec.placement.as_ref().map_or(&[], |it| &it.platforms),
        _ => &[],
    }
}

impl ImagesHandle<'_> {
    /// Returns the architectures that the nodes' engines report, such as `x86_64`.
    pub fn node_architectures(self) -> Result<BTreeSet<String>, Error> {
        Ok(self
            .control
            .planner()
            .node_machines()?
            .into_values()
            .filter(|it| !it.is_empty())
            .collect())
    }

    /// Drops platforms that no node has where the object may rely on emulation:
    /// - for an image that was stored without platforms, so that its replicas still find a node
    ///   after a failure;
    /// - for the container of a Docker client, which a single engine would also try to run;
    /// - for a `global` object, which would otherwise have no replica to report the problem.
    pub(crate) fn allow_emulation(
        self,
        definition: &Definition,
        stored: Option<&GenerationInputs>,
        resolved: &mut Resolved,
    ) -> Result<(), Error> {
        let is_global = matches!(&definition.spec, Spec::Containers(spec, _) if spec.is_global());
        let may_be_emulated = |image: &String| {
            is_global
                || is_from_docker(definition)
                || stored.is_some_and(|it| !it.platforms.contains_key(image))
        };
        if resolved.platforms.keys().any(may_be_emulated) {
            let architectures = self.node_architectures()?;
            let has_node = |it: &String| architectures.iter().any(|arch| runs_natively(arch, it));
            resolved
                .platforms
                .retain(|image, list| !may_be_emulated(image) || list.iter().any(has_node));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{SourceName, parse};

    use super::*;

    fn resolved(image: &str, digest: &str, platforms: &str) -> Resolved {
        let mut resolved = Resolved::default();
        resolved.digests.insert(image.to_owned(), digest.to_owned());
        resolved.set_platforms(image, platforms.split(' ').map(str::to_owned).collect());
        resolved
    }

    #[test]
    fn only_plausible_linux_platforms_are_stored_and_only_for_their_digest() {
        let mut inputs = GenerationInputs::default();
        let listed =
            "linux/arm unknown/unknown windows/amd64 linux/ linux/\x1b[2J linux/386 linux/arm";
        inputs.learn(&resolved("i:1", "a", listed));
        let stored = r#"{"images":{"i:1":"a"},"platforms":{"i:1":["linux/386","linux/arm"]}}"#;
        assert_eq!(serde_json::to_string(&inputs).unwrap(), stored);
        inputs.learn(&resolved("i:1", "a", ""));
        assert_eq!(serde_json::to_string(&inputs).unwrap(), stored);
        inputs.learn(&resolved("i:1", "b", ""));
        assert_eq!(serde_json::to_string(&inputs).unwrap(), r#"{"images":{"i:1":"b"}}"#);
    }

    #[test]
    fn a_replica_needs_a_platform_that_its_init_container_has_too() {
        let text = "kind: containers\nmeta: {group: g, name: n}\nspec: {image: i, tag: '1'}\n\
                    initContainer: {image: j, tag: '1'}\n";
        let definition = parse(text, &SourceName::new("test")).documents.remove(0).definition;
        let mut inputs = GenerationInputs::default();
        inputs.learn(&resolved("i:1", "a", "linux/amd64 linux/arm64"));
        inputs.learn(&resolved("unused:1", "a", "linux/s390x"));
        assert_eq!(inputs.common_platforms(&definition), ["linux/amd64", "linux/arm64"]);
        inputs.learn(&resolved("j:1", "b", "linux/arm64 linux/s390x"));
        assert_eq!(inputs.common_platforms(&definition), ["linux/arm64"]);
    }
}
