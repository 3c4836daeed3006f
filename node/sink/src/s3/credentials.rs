//! Explains missing AWS credentials. Without any in the environment, `object_store` asks the instance metadata service,
//! and reports only that request.

use std::{sync::Arc, time::Duration};

use anyhow::anyhow;
use object_store::{
    CredentialProvider,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider},
};

/// Where credentials come from, for error messages.
pub const SOURCES: &str = "credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from a role; AWS_PROFILE \
    and ~/.aws are not read";
/// Shorter than the check of a sink. Where the service exists, it answers in milliseconds.
const METADATA_TIMEOUT: Duration = Duration::from_secs(6);

/// Whether the instance metadata service is the only source left.
pub(super) fn need_instance_role(builder: &AmazonS3Builder) -> bool {
    let sources: [&[Key]; 4] = [
        &[Key::AccessKeyId],
        &[Key::WebIdentityTokenFile, Key::RoleArn],
        &[Key::ContainerCredentialsRelativeUri],
        &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
    ];
    !sources.iter().any(|keys| keys.iter().all(|key| builder.get_config_value(key).is_some()))
}

#[derive(Debug)]
pub(super) struct InstanceRole(pub AwsCredentialProvider);

#[async_trait::async_trait]
impl CredentialProvider for InstanceRole {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let cause = match tokio::time::timeout(METADATA_TIMEOUT, self.0.get_credential()).await {
            Ok(Ok(credential)) => return Ok(credential),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer in {METADATA_TIMEOUT:?}"),
        };
        Err(super::generic(anyhow!(
            "found no AWS credentials: {SOURCES}; the instance metadata service has no role: {cause}"
        )))
    }
}
