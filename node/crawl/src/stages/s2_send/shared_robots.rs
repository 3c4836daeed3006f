//! Which responses for robots.txt a requester may take from other jobs, and give to them.

use bytes::Bytes;
use dolomedes_fetch::Fetched;
use url::Url;

use crate::{
    config::NetworkConfig,
    politeness::shared::{RobotsFile, SharedHosts},
};

#[derive(Clone)]
pub(super) struct SharedRobots {
    hosts: SharedHosts,
    settings: Bytes,
}

impl SharedRobots {
    /// `None` if the settings cannot be compared with those of another job.
    pub(super) fn new(hosts: SharedHosts, config: &NetworkConfig) -> Option<Self> {
        let NetworkConfig {
            user_agent,
            allow_nets,
            ca_file,
            proxy,
            resolve,
            headers,
            middleware,
            transport,
            ..
        } = config;
        if ca_file.is_some()
            || config.signer.is_some()
            || transport.identity.is_some()
            || !middleware.is_empty()
        {
            return None;
        }
        let proxy = proxy.as_ref().map(Url::as_str);
        let text = format!("{:?}", (user_agent, allow_nets, proxy, resolve, headers, transport.tls_profile));
        Some(Self { hosts, settings: Bytes::copy_from_slice(blake3::hash(text.as_bytes()).as_bytes()) })
    }

    pub(super) fn get(&self, origin: &str) -> Option<RobotsFile> {
        self.hosts.robots(origin, &self.settings)
    }

    /// Shares only a whole file, or its absence. A refusal or a failure may be this node's alone.
    pub(super) fn offer(&self, origin: &str, url: &Url, response: &Fetched) {
        let status = response.status.as_u16();
        let body = match status {
            200 | 204 if response.truncated.is_none() => response.body.clone(),
            404 | 410 => Bytes::new(),
            _ => return,
        };
        self.hosts.share_robots(RobotsFile {
            origin: origin.to_owned(),
            settings: self.settings.clone(),
            url: url.to_string(),
            status: status.into(),
            body,
            age_ms: 0,
        });
    }
}
