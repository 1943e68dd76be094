//! `post_start` and `pre_stop`.

use super::Converter;
use crate::{document::Map, hook::Hook, location::Located, service::Service};

impl Converter<'_> {
    pub(super) fn hooks(&mut self, service: &Service, spec: &mut Map) {
        for (field, hooks) in [("postStart", &service.post_start), ("preStop", &service.pre_stop)] {
            let Some(hooks) = hooks.as_ref().filter(|it| !it.0.is_empty()) else { continue };

            let items = hooks.0.iter().map(|it| (self.hook(it).into(), Some(it.location.clone())));
            spec.put(field, items.collect::<Vec<_>>(), &hooks.location);
        }
    }

    fn hook(&mut self, hook: &Located<Hook>) -> Map {
        let command = hook.command.as_ref().map(|it| it.0.as_slice()).unwrap_or_default();
        let mut map = Map::default().with("command", command);

        let mut variables = Vec::new();
        for (name, written) in hook.environment.iter().flat_map(|it| &it.0) {
            // A name without a value stands for the project's variable, which may be large.
            if let Some(value) = written.value.as_ref().or(self.project.variables.get(name))
                && self.report.charge(&written.location, value.len())
            {
                variables.push(format!("{name}={value}"));
            }
        }
        if !variables.is_empty() {
            map = map.with("envs", variables.as_slice());
        }

        for (field, text) in [("user", &hook.user), ("workingDir", &hook.working_dir)] {
            if let Some(text) = text {
                map.put(field, text.as_str(), &text.location);
            }
        }
        if hook.privileged.as_ref().is_some_and(|it| it.value) {
            map = map.with("privileged", true);
        }
        map
    }
}
