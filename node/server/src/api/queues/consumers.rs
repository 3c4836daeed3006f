//! Maps consumer ids, which are scoped to a queue, to the state machine's worker ids, which are scoped to a group.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, Consumer, QueueId, Reply},
    group::Group,
};
use tonic::Status;

use super::{
    super::{submit, unexpected},
    names::queue_id,
};

/// Converts between a consumer id and a worker id, in either direction. It preserves the top bit, which distinguishes nodes
/// that run jobs.
pub(super) fn worker(queue: QueueId, number: u64) -> u64 {
    number ^ (xxhash_rust::xxh3::xxh3_64(&queue.to_be_bytes()) >> 1)
}

pub(super) async fn attach(group: &Group, request: v1::AttachRequest) -> Result<v1::AttachReply, Status> {
    let queue = queue_id(group, &request.queue).await?;
    let number = match request.number {
        0 => chosen_number().map_err(|error| Status::internal(error.to_string()))?,
        number => number,
    };
    let reply = submit(group, Command::Attach { node: worker(queue, number) }, None).await?;
    let Reply::Attached(attached) = reply else { return Err(unexpected(&reply)) };
    Ok(v1::AttachReply {
        consumer: Some(outside(queue, attached.consumer)),
        leases_ended: attached.leases_ended,
    })
}

/// A number that no other consumer has. JavaScript's numbers can hold it.
fn chosen_number() -> anyhow::Result<u64> {
    Ok(crate::keys::random()? as u64 >> 12 | 1 << 52)
}

/// Converts a consumer to its API form.
pub(super) fn outside(queue: QueueId, consumer: Consumer) -> v1::Consumer {
    v1::Consumer { number: worker(queue, consumer.node), epoch: consumer.epoch }
}

/// The consumer that a request names.
pub(super) fn inside(queue: QueueId, consumer: Option<v1::Consumer>) -> Result<Consumer, Status> {
    let consumer =
        consumer.ok_or_else(|| Status::invalid_argument("consumer is missing; call Attach first"))?;
    Ok(Consumer { node: worker(queue, consumer.number), epoch: consumer.epoch })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_ids_map_to_distinct_workers_per_queue_and_round_trip() {
        for number in [0, 1, u64::MAX] {
            assert_ne!(worker(1, number), worker(2, number));
            assert_eq!(worker(7, worker(7, number)), number);
            assert_eq!(worker(7, number) >> 63, number >> 63);
        }
    }
}
