//! Makes a failing sequence as short as it can be.

use crate::sequence::Sequence;

impl Sequence {
    /// Returns the valid sequences that lack one part of this one, the smallest first.
    pub(crate) fn simpler(&self) -> Vec<Self> {
        let mut simpler = Vec::new();
        let mut add = |change: &dyn Fn(&mut Self)| {
            let mut changed = Self { seed: None, ..self.clone() };
            change(&mut changed);
            changed.projects.retain(|it| !it.applications.is_empty());
            let is_same = |other: &Self| {
                other.setup == changed.setup
                    && other.projects == changed.projects
                    && other.steps == changed.steps
            };
            if changed.check().is_ok()
                && !changed.projects.is_empty()
                && !is_same(self)
                && !simpler.iter().any(is_same)
            {
                simpler.push(changed);
            }
        };
        // Most faults need only the last steps, and the service that they concern.
        for kept in 1..=2 {
            add(&|it| {
                it.steps.drain(..it.steps.len().saturating_sub(kept));
                it.keep_only_targets();
            });
            add(&|it| drop(it.steps.drain(..it.steps.len().saturating_sub(kept))));
        }
        add(&Self::keep_only_targets);
        for setup in 0..self.setup.len() {
            add(&|it| _ = it.setup.remove(setup));
        }
        for step in 0..self.steps.len() {
            add(&|it| drop(it.steps.remove(step)));
            add(&|it| it.steps[step].during = None);
        }
        for (index, project) in self.projects.iter().enumerate() {
            add(&|it| drop(it.projects.remove(index)));
            for application in 0..project.applications.len() {
                add(&|it| _ = it.projects[index].applications.remove(application));
            }
        }
        simpler.sort_by_key(Self::size);
        simpler
    }

    fn keep_only_targets(&mut self) {
        for project in &mut self.projects {
            let is_target =
                |it| self.steps.iter().any(|step| step.target == Some((project.name.clone(), it)));
            project.applications =
                project.applications.iter().copied().filter(|it| is_target(*it)).collect();
        }
    }

    pub(crate) fn size(&self) -> usize {
        let steps = self.steps.iter().map(|step| 2 + usize::from(step.during.is_some()));
        steps.chain(self.projects.iter().map(|it| it.applications.len())).sum::<usize>()
            + self.setup.len()
    }
}
