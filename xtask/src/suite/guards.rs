//! `cargo xtask test --guards`: the fixed part of `--long` that CI runs, because all of it does not
//! fit into a cold run of 75 minutes.

use anyhow::Result;

use crate::{paths::root, tidy::documents::guards};

/// Modules and tests of `integration/tests` that cover much for their time.
const PATHS: &str = "access alerts backup backups::coverage backups::recipes::everything_is_lost \
    backups::restores::a_load_that_fails_or_is_cancelled_leaves_the_data_as_it_was \
    backups::restores::a_volume_that_is_mounted_twice_is_restored \
    backups::faults::a_restart_of_the_node_is_not_blamed_on_the_target \
    faults::a_leader_with_a_stalled_disk_is_replaced_and_its_replicas_run_elsewhere \
    bad_input project_files compose dependencies dns_queries etcd examples \
    gitops image_nodes image_copies images lab network nix released rig rollbacks \
    shipping::a_step_runs_once_per_release_and_never_in_a_rollback \
    shipping::builds_of_the_containerd_store_outlive_their_node \
    shop swarm::import swarm::tasks usage workers::recovery ingress::acme \
    history::one_look_explains_six_bad_nights ingress::releases \
    ingress::ports::every_node_answers_with_the_clients_address_behind_firewalls";

/// Parts of test names, in any module.
const NAMES: &[&str] =
    &["mmap", "the_manual_lists", "has_a_case", "pass_on_real_hosts", "stay_fixed"];

/// Returns a filter for these, the tests that guard invariants, and the upgrades from releases.
pub(super) fn filter() -> Result<String> {
    let paths = PATHS.replace(' ', "|");
    let guards = guards(&root())?.join("|");
    let names = NAMES.join("|");
    Ok(format!(
        r"test(/^({paths})\b|::({guards})$|::from_[0-9a-f]{{7}}::|{names}/) - test(/^nix::appliance::/)"
    ))
}
