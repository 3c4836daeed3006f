//! `job submit --apply`: makes a job that exists equal to the submitted one.

use dolomedes_crawl::{
    config::{
        difference::{Difference, without},
        retired::Retired,
    },
    crawl::start_directories,
};
use dolomedes_items::{RuleVersion, version_id};
use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        ext::{ChangeJobRequest, OptionDifference, job_changes_client::JobChangesClient},
        v1,
    },
};
use dolomedes_server::jobs::{Spec, rules::Versions};

/// Calls ChangeJob.
pub(super) async fn change(
    client: &Client,
    request: &ChangeJobRequest,
) -> Result<(v1::Job, Vec<Difference>), ClientError> {
    let reply =
        client.with_members(|to| call!(to, JobChangesClient.change_job(request.clone()))).await?.into_inner();
    let from_wire =
        |OptionDifference { option, removed, added, notes }| Difference { option, removed, added, notes };
    Ok((reply.job.unwrap_or_default(), reply.differences.into_iter().map(from_wire).collect()))
}

/// Returns the differences, or `None` if there is no such job.
pub(super) async fn run(
    client: &Client,
    name: &str,
    spec: &Spec,
    dry_run: bool,
) -> anyhow::Result<Option<Vec<Difference>>> {
    let mut request = ChangeJobRequest {
        name: name.to_owned(),
        options: spec.options_json()?,
        seeds: spec.seeds.clone(),
        ca: spec.ca.clone(),
        is_whole: true,
        dry_run: true,
        ..Default::default()
    };
    // Checked first, so that a refusal leaves the rules as they are.
    let (job, mut differences) = match change(client, &request).await {
        Err(ClientError::Refused(status)) if status.code() == tonic::Code::NotFound => return Ok(None),
        reply => reply?,
    };

    let mut rules = None;
    if let Some(new) = &spec.options.rules_text {
        let versions = Versions::load(client, job).await?;
        let old = versions.texts.last().cloned().unwrap_or_default();
        let (before, after) =
            (Vec::from_iter(start_directories(Some(&old))), Vec::from_iter(start_directories(Some(new))));
        request.remove_seeds = without(&before, &after);
        let remaining = [&spec.seeds[..], &after].concat();
        let retired = Retired::new(spec.options.scope.unwrap_or_default(), &request.remove_seeds, &remaining);
        let start = Difference::of_seeds(&request.remove_seeds, &without(&after, &before), &retired);
        differences.push(Difference::between("rules", &[version_id(&old)], &[version_id(new)]));
        differences.push(Difference { option: "start".to_owned(), ..start });
        rules = Some((versions, RuleVersion::parse(new.clone())?));
    }
    differences.retain(|difference| !difference.is_empty());
    if dry_run || differences.is_empty() {
        return Ok(Some(differences));
    }

    // A site stays in scope until the rules lose it. In this order, repeating an interrupted command finds the same difference.
    request.dry_run = false;
    change(client, &request).await?;
    if let Some((versions, new)) = rules {
        let published = versions.publish(client, &new, &versions.parsed()).await;
        published
            .map_err(|error| error.context("the job's other changes are applied, but its rules are not"))?;
    }
    Ok(Some(differences))
}
