//! The `Maintenance` service: status and an always empty alarm list. Use `smrctl` for backups.

use tonic::{Request, Response, Status};

use crate::{
    proto::etcdserverpb::{
        AlarmRequest, AlarmResponse, StatusRequest, StatusResponse, alarm_request::AlarmAction,
        maintenance_server::Maintenance,
    },
    shared::Shared,
};

/// The reported etcd version. Clients check its major and minor numbers.
const VERSION: &str = "3.4.23";

pub(crate) struct MaintenanceService(pub(crate) Shared);

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        if request.into_inner().action() == AlarmAction::Activate {
            return Err(Status::unimplemented("alarms cannot be raised by clients"));
        }
        Ok(Response::new(AlarmResponse { header: self.0.header_now(), alarms: Vec::new() }))
    }

    async fn status(
        &self,
        _request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let status = self.0.store().status();
        let mut errors: Vec<String> = status.fault.into_iter().collect();
        if status.leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        Ok(Response::new(StatusResponse {
            header: self.0.header(status.revision),
            version: VERSION.to_owned(),
            leader: status.leader.unwrap_or(0),
            raft_index: status.last_log_index,
            raft_term: status.term,
            raft_applied_index: status.applied_index,
            is_learner: status.learners.contains(&status.node_id),
            errors,
            db_size: 0,
            db_size_in_use: 0,
        }))
    }
}
