//! The `Cluster` service, which only lists members. Use `smrctl` to change them.

use tonic::{Request, Response, Status};

use crate::{
    proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse, cluster_server::Cluster},
    shared::Shared,
};

pub(crate) struct ClusterService(pub(crate) Shared);

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        self.0.require_read_access()?;
        if request.into_inner().linearizable {
            self.0.barrier().await?;
        }
        let members = (self.0.options.members)().into_iter().map(|member| Member {
            id: member.id,
            name: member.name,
            peer_ur_ls: member.peer_urls,
            client_ur_ls: member.client_urls,
            is_learner: member.learner,
        });
        let members = members.collect();
        Ok(Response::new(MemberListResponse { header: self.0.header_now(), members }))
    }
}
