//! The handler of each endpoint.

mod alerts;
mod certificates;
mod cluster;
mod dashboard;
mod exec;
mod gitops;
mod history;
mod http_routes;
mod images;
mod jobs;
mod network;
mod node;
mod objects;
mod one_offs;
mod placement;
mod programs;
mod project_actions;
mod reach;
mod reachability;
mod relayed;
mod replicas;
mod streams;
mod take_overs;
mod variables;
mod volumes;

use smr_wire::endpoints;

use crate::route::{Binding, bind};

/// Returns the handlers. The length makes an endpoint without a handler a compile error.
pub(crate) fn bindings() -> [Binding; endpoints::ALL.len()] {
    [
        bind(&endpoints::APPLY, objects::apply),
        bind(&endpoints::APPLY_PACKS, objects::apply_packs),
        bind(&endpoints::REMOVE, objects::remove),
        bind(&endpoints::LIST_OBJECTS, objects::list),
        bind(&endpoints::GET_OBJECT, objects::find),
        bind(&endpoints::PATCH_OBJECT, objects::patch),
        bind(&endpoints::DELETE_OBJECT, objects::delete),
        bind(&endpoints::LIST_NEIGHBOURS, take_overs::neighbours),
        bind(&endpoints::TAKE_OVER, take_overs::begin),
        bind(&endpoints::GET_TAKE_OVER, take_overs::find),
        bind(&endpoints::HAND_BACK, take_overs::hand_back),
        bind(&endpoints::RENEW_TAKE_OVER_LEASE, take_overs::renew_lease),
        bind(&endpoints::LIST_REPLICAS, replicas::list),
        bind(&endpoints::GET_REPLICA, replicas::find),
        bind(&endpoints::RESTART_REPLICA, replicas::restart),
        bind(&endpoints::STOP_REPLICA, replicas::stop),
        bind(&endpoints::START_REPLICA, replicas::start),
        bind(&endpoints::READ_LOGS, replicas::logs),
        bind(&endpoints::READ_DEBUG_LOG, replicas::debug),
        bind(&endpoints::EXEC, exec::exec),
        bind(&endpoints::RUN, exec::one_off),
        bind(&endpoints::PREPARE_ONE_OFF, one_offs::prepare),
        bind(&endpoints::GET_FILES, relayed::get_files),
        bind(&endpoints::PUT_FILES, relayed::put_files),
        bind(&endpoints::CONNECT_PORT, relayed::port),
        bind(&endpoints::GET_USAGE, replicas::usage),
        bind(&endpoints::GET_PAST_USAGE, history::usage),
        bind(&endpoints::READ_LINES, history::lines),
        bind(&endpoints::READ_AUDIT, history::audit),
        bind(&endpoints::LIST_PROBLEMS, alerts::problems),
        bind(&endpoints::LIST_SURVIVAL, alerts::survival),
        bind(&endpoints::LIST_IMAGES, replicas::images),
        bind(&endpoints::LIST_EVENTS, streams::events),
        bind(&endpoints::WATCH, streams::watch),
        bind(&endpoints::LIST_STORED_IMAGES, images::stored),
        bind(&endpoints::PLAN_IMAGE_PUSH, images::plan),
        bind(&endpoints::PUSH_IMAGE, images::push),
        bind(&endpoints::LIST_KEPT_IMAGES, images::kept),
        bind(&endpoints::LIST_IMAGE_CHECKS, images::checks),
        bind(&endpoints::CHECK_IMAGES, images::check),
        bind(&endpoints::LIST_BUILDS, images::builds),
        bind(&endpoints::FORGET_IMAGE, images::forget),
        bind(&endpoints::GET_CLUSTER, cluster::status),
        bind(&endpoints::GET_JOIN_REQUIREMENTS, cluster::join_requirements),
        bind(&endpoints::JOIN, cluster::join),
        bind(&endpoints::TRANSFER, cluster::transfer),
        bind(&endpoints::REACH_HOST, reach::reach),
        bind(&endpoints::GET_SETTINGS, cluster::settings),
        bind(&endpoints::PATCH_SETTINGS, cluster::patch_settings),
        bind(&endpoints::LIST_NODES, cluster::nodes),
        bind(&endpoints::GET_NODE, cluster::node),
        bind(&endpoints::PATCH_NODE, cluster::patch_node),
        bind(&endpoints::REMOVE_NODE, cluster::remove_node),
        bind(&endpoints::GET_PROGRAM, programs::get),
        bind(&endpoints::PUT_PROGRAM, programs::put),
        bind(&endpoints::DOWNLOAD_PROGRAM, programs::file),
        bind(&endpoints::END_TRIAL, programs::end),
        bind(&endpoints::LIST_TOKENS, certificates::tokens),
        bind(&endpoints::CREATE_USER, certificates::create_user),
        bind(&endpoints::RENEW_USER, certificates::renew_user),
        bind(&endpoints::REVOKE_USER, certificates::revoke_user),
        bind(&endpoints::CREATE_TOKEN, certificates::create_token),
        bind(&endpoints::DELETE_TOKEN, certificates::delete_token),
        bind(&endpoints::CREATE_DASHBOARD_LINK, dashboard::create_link),
        bind(&endpoints::LIST_CERTIFICATES, certificates::list),
        bind(&endpoints::RENEW_CERTIFICATE, certificates::renew),
        bind(&endpoints::REVOKE_CERTIFICATE, certificates::revoke),
        bind(&endpoints::GET_AUTHORITIES, certificates::authorities),
        bind(&endpoints::ROTATE_AUTHORITY, certificates::rotate),
        bind(&endpoints::GET_DATA_KEY, certificates::data_key),
        bind(&endpoints::ROTATE_DATA_KEY, certificates::rotate_data_key),
        bind(&endpoints::LIST_ROUTES, http_routes::list),
        bind(&endpoints::RENEW_ROUTE, http_routes::renew),
        bind(&endpoints::GET_WEB_ROOT, http_routes::web_root),
        bind(&endpoints::GET_ACME, http_routes::settings),
        bind(&endpoints::PATCH_ACME, http_routes::patch_settings),
        bind(&endpoints::LIST_JOBS, jobs::list),
        bind(&endpoints::GET_JOB, jobs::get),
        bind(&endpoints::CHANGE_JOB, jobs::change),
        bind(&endpoints::LIST_OPERATIONS, jobs::operations),
        bind(&endpoints::START_OPERATION, jobs::start_operation),
        bind(&endpoints::START_PROJECT_OPERATION, jobs::start_project_operation),
        bind(&endpoints::CHANGE_COPY, volumes::change_copy),
        bind(&endpoints::GET_ROLLOUT, placement::rollout),
        bind(&endpoints::CHANGE_ROLLOUT, placement::change_rollout),
        bind(&endpoints::GET_VERDICTS, objects::verdicts),
        bind(&endpoints::LIST_PROJECTS, objects::projects),
        bind(&endpoints::GET_PROJECT, objects::project),
        bind(&endpoints::DELETE_PROJECT, objects::delete_project),
        bind(&endpoints::LIST_VARIABLES, variables::list),
        bind(&endpoints::GET_VARIABLE_VALUES, variables::values),
        bind(&endpoints::PATCH_VARIABLES, variables::patch),
        bind(&endpoints::ACT_ON_PROJECT, project_actions::act),
        bind(&endpoints::LIST_PROJECT_BACKUPS, project_actions::backups),
        bind(&endpoints::ROLL_BACK, placement::roll_back),
        bind(&endpoints::PURGE_VERSIONS, placement::purge),
        bind(&endpoints::EXPLAIN_PLACEMENT, placement::explain),
        bind(&endpoints::PLAN_PLACEMENT, placement::plan),
        bind(&endpoints::LIST_VOLUMES, volumes::list),
        bind(&endpoints::PLACE_VOLUME, volumes::place),
        bind(&endpoints::FORGET_VOLUMES, volumes::forget),
        bind(&endpoints::RESOLVE_FILES, volumes::resolve),
        bind(&endpoints::LIST_GITOPS, gitops::list),
        bind(&endpoints::GET_GITOPS, gitops::find),
        bind(&endpoints::REQUEST_GITOPS, gitops::request),
        bind(&endpoints::COMMIT_GITOPS, gitops::commit),
        bind(&endpoints::LIST_ALERTS, alerts::list),
        bind(&endpoints::TEST_ALERTS, alerts::test),
        bind(&endpoints::PUT_RECEIVER, alerts::put_receiver),
        bind(&endpoints::DELETE_RECEIVER, alerts::delete_receiver),
        bind(&endpoints::GET_HEALTH, node::health),
        bind(&endpoints::GET_NETWORK, node::network),
        bind(&endpoints::TRACE_NETWORK, node::trace),
        bind(&endpoints::CHECK_GUARDS, node::check_guards),
        bind(&endpoints::FIT_NETWORK, network::fit),
        bind(&endpoints::CHECK_ROUTE_PORTS, network::check_route_ports),
        bind(&endpoints::CHANGE_NETWORK, network::change),
        bind(&endpoints::ROTATE_KEYS, network::rotate_keys),
        bind(&endpoints::GET_VERSION, node::version),
        bind(&endpoints::CREATE_BACKUP, node::backup),
        bind(&endpoints::GET_OPENAPI, node::openapi),
        bind(&endpoints::CONNECT, node::connect),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_has_a_handler() {
        let bindings = bindings();
        for route in endpoints::ALL {
            assert!(bindings.iter().any(|it| it.route == *route), "{}", route.operation_id());
        }
    }
}
