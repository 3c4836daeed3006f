//! The client calls for crawl jobs.

use std::time::Duration;

use tonic::{Request, Response, Status, Streaming};

use super::{
    Client, ClientError, Connection,
    v1::{
        AddSeedsReply, AddSeedsRequest, DeleteJobRequest, ExportChunk, ExportRequest, Job, JobOnNodeReply,
        JobOnNodeRequest, JobState, ListJobsRequest, SetJobStateRequest, ShowJobRequest, SubmitJobRequest,
        UpdateJobRequest, jobs_client::JobsClient,
    },
};

/// Maximum message size: enough for a few thousand jobs, or a chunk of a file.
const MESSAGE_BYTES: usize = 8 << 20;
/// Timeout for one node's job status.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    async fn jobs<Q: Clone, T, F>(
        &self,
        request: Q,
        call: impl Fn(JobsClient<Connection>, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let answered = self
            .with_members(|channel| {
                call(JobsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES), request.clone())
            })
            .await;
        answered.map(Response::into_inner)
    }

    /// Creates a job unless it exists; returns whether it was created.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn submit_job(&self, request: SubmitJobRequest) -> Result<bool, ClientError> {
        let reply =
            self.jobs(request, |mut client, request| async move { client.submit_job(request).await }).await?;
        Ok(reply.created)
    }

    /// Queues a batch of seeds for a job. Safe to repeat.
    pub async fn add_seeds(&self, request: AddSeedsRequest) -> Result<AddSeedsReply, ClientError> {
        self.jobs(request, |mut client, request| async move { client.add_seeds(request).await }).await
    }

    /// All jobs.
    pub async fn list_jobs(&self) -> Result<Vec<Job>, ClientError> {
        let request = ListJobsRequest { group: 0 };
        let call = |to| async move {
            JobsClient::new(to).max_decoding_message_size(MESSAGE_BYTES).list_jobs(request).await
        };
        let mut jobs = self.read(call).await?.into_inner().jobs;
        // A long list comes without the details of its largest jobs.
        for job in jobs.iter_mut().filter(|job| job.options.is_empty()) {
            match self.show_job(&job.name).await {
                Err(ClientError::Refused(status)) if status.code() == tonic::Code::NotFound => {}
                shown => *job = shown?,
            }
        }
        Ok(jobs)
    }

    /// State and counters of a job.
    pub async fn show_job(&self, name: &str) -> Result<Job, ClientError> {
        let request = ShowJobRequest { name: name.to_owned() };
        self.jobs(request, |mut client, request| async move { client.show_job(request).await }).await
    }

    /// Pauses, resumes or cancels a job.
    pub async fn set_job_state(&self, name: &str, state: JobState) -> Result<(), ClientError> {
        let request = SetJobStateRequest { name: name.to_owned(), state: state as i32 };
        let reply = self
            .jobs(request, |mut client, request| async move { client.set_job_state(request).await })
            .await;
        reply.map(drop)
    }

    /// Changes the options in the JSON object `options`, and returns the updated job.
    pub async fn update_job(&self, name: &str, options: String) -> Result<Job, ClientError> {
        let request = UpdateJobRequest { name: name.to_owned(), options };
        self.jobs(request, |mut client, request| async move { client.update_job(request).await }).await
    }

    /// Deletes a job and its records on the nodes; returns whether it existed.
    pub async fn delete_job(&self, name: &str) -> Result<bool, ClientError> {
        let request = DeleteJobRequest { name: name.to_owned(), ..Default::default() };
        let reply =
            self.jobs(request, |mut client, request| async move { client.delete_job(request).await }).await?;
        Ok(reply.deleted)
    }

    /// Returns one node's status for a job, with the last `lines` of its log.
    pub async fn job_on_node(
        &self,
        name: &str,
        node: u64,
        lines: u32,
    ) -> Result<JobOnNodeReply, ClientError> {
        let request = JobOnNodeRequest { name: name.to_owned(), node, lines };
        let limit = self.extend(NODE_TIMEOUT);
        let call = |mut client: JobsClient<Connection>, request| async move {
            let mut request = Request::new(request);
            request.set_timeout(limit);
            client.job_on_node(request).await
        };
        // Retrying a node that is down would not help.
        match tokio::time::timeout(limit, self.jobs(request, call)).await {
            Ok(reply) => reply,
            Err(_) => Err(ClientError::Refused(Status::unavailable(format!("node {node} does not answer")))),
        }
    }

    /// Streams one node's output files for a job.
    pub async fn export_job(&self, name: &str, node: u64) -> Result<Streaming<ExportChunk>, ClientError> {
        let request = ExportRequest { name: name.to_owned(), node };
        self.jobs(request, |mut client, request| async move { client.export(request).await }).await
    }
}
