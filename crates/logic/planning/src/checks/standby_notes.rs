//! Warns at an apply where the cluster cannot give a standby what its definition suggests.

use smr_model::{Definition, NodeRole, Spec};

use crate::{Error, Planner};

impl Planner<'_> {
    pub(crate) fn standby_notes(&self, definition: &Definition) -> Result<Vec<String>, Error> {
        let Definition { meta, spec: Spec::Containers(spec, _), .. } = definition else {
            return Ok(Vec::new());
        };
        let Some(standby) = &spec.standby else { return Ok(Vec::new()) };
        let name = format!("`{}/{}`", meta.group, meta.name);
        let members = self.members()?;
        let mut notes = Vec::new();
        if standby.failover_after.is_some()
            && members.iter().filter(|it| it.role == NodeRole::Voter).count() < 3
        {
            notes.push(format!(
                "`failoverAfter` of {name} needs three managers: with fewer, the loss of one can stop the replica, and \
                 nothing fails over"
            ));
        }
        let mut allowed = members;
        let ids = self.allowed_nodes(definition)?;
        allowed.retain(|member| ids.contains(&member.id));
        let is_named =
            |it: &smr_model::Member| it.name == standby.node || it.id.to_string() == standby.node;
        if allowed.len() < 2 || !(standby.node.is_empty() || allowed.iter().any(is_named)) {
            notes.push(format!("{name} gets no standby: that needs a second node which its constraints and `standby.node` allow"));
        } else if standby.node.is_empty() && allowed.iter().any(|it| it.restricted) {
            notes.push(format!(
                "the standby of {name} may go to a restricted worker, which then has its data and secrets; `standby.node` \
                 chooses the node"
            ));
        }
        Ok(notes)
    }
}
