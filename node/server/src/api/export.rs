//! Streams a node's output files of a job.

use std::path::PathBuf;

use dolomedes_netproto::wire::v1;
use tonic::Status;

pub(super) use crate::jobs::export::{CHUNKS_AHEAD, Chunks};
use crate::jobs::{
    copies::{Copies, plan::holder, reader},
    export::{Input, stream},
};

/// The output files in these directories of this node.
pub(super) async fn of_directories(dirs: Vec<PathBuf>) -> Result<Chunks, Status> {
    let open = move || dirs.into_iter().map(|dir| Input::open(vec![dir])).collect();
    let inputs = tokio::task::spawn_blocking(open).await.map_err(anyhow::Error::new).flatten();
    Ok(stream(inputs.map_err(|error| Status::internal(format!("{error:#}")))?, None))
}

/// The parts that a node holds, from any of their copies.
pub(super) async fn of_holder(
    copies: &Copies,
    request: &v1::ExportRequest,
    is_running: bool,
) -> Result<Chunks, Status> {
    if copies.api.address_of(request.node).await.is_none() {
        return Err(Status::not_found(format!("there is no node {}", request.node)));
    }
    let mut parts = copies.parts(&request.name, is_running).await?;
    parts.retain(|part| [request.node, 0].contains(&holder(&part.record)));
    let gap = parts.iter().find_map(|part| part.gap(is_running));
    Ok(stream(parts.iter().map(|part| Input::Checked(reader(copies, part))).collect(), gap))
}
