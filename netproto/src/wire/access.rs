//! Client credentials, and verification of the cluster's identity.

use std::sync::Arc;

use rustls::ClientConfig;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;

use super::{Token, TokenKind};
use crate::peer::identity::{NodeIdentity, fingerprint_of};
use crate::peer::{Member, SecurityError, pinned};

/// Metadata key for the id of a node that calls the API. Its certificate must match.
pub const CALLING_NODE: &str = "dolomedes-node";

/// How a client authenticates.
#[derive(Clone, Debug, Default)]
pub enum Access {
    /// No credentials and no TLS, for insecure clusters on loopback.
    #[default]
    Insecure,
    /// A token, sent over TLS only to the cluster that issued it. A join token is sent only in the enrolment call.
    Token(Token),
    /// A node's certificate, for users who can read its data directory.
    Node(Box<NodeAccess>),
}

/// A node's credentials.
#[derive(Clone, Debug)]
pub struct NodeAccess {
    /// The cluster and node ids.
    pub member: Member,
    /// The certificate of its cluster's CA, PEM.
    pub ca: String,
    /// Its own certificate and key.
    pub identity: NodeIdentity,
}

impl Access {
    /// The client's TLS configuration, or `None` without TLS.
    pub(super) fn tls(&self, renewal: &pinned::Renewal) -> Result<Option<Arc<ClientConfig>>, SecurityError> {
        match self {
            Self::Insecure => Ok(None),
            Self::Token(token) => pinned::client_config(*token.ca(), None).map(Some),
            Self::Node(node) => {
                let ca = fingerprint_of(&node.ca).map_err(|error| SecurityError::Tls(error.to_string()))?;
                pinned::client_config(ca, Some((&node.identity, renewal))).map(Some)
            }
        }
    }

    /// The credentials to send with every call.
    pub(super) fn credentials(&self) -> Credentials {
        let header = match self {
            Self::Insecure => None,
            Self::Token(token) if token.kind() == TokenKind::Join => None,
            // Letters and digits are always a valid value.
            Self::Token(token) => {
                MetadataValue::try_from(format!("Bearer {}", token.reveal())).ok().map(|mut value| {
                    value.set_sensitive(true);
                    ("authorization", value)
                })
            }
            Self::Node(node) => Some((CALLING_NODE, MetadataValue::from(node.member.node))),
        };
        let traceparent = std::env::var("TRACEPARENT").ok().and_then(|value| value.parse().ok());
        Credentials { header, traceparent }
    }
}

/// An interceptor that adds credentials to every call.
#[derive(Clone, Debug)]
pub struct Credentials {
    header: Option<(&'static str, MetadataValue<Ascii>)>,
    /// The W3C trace context that this process was started in.
    traceparent: Option<MetadataValue<Ascii>>,
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        if let Some((name, value)) = &self.header {
            request.metadata_mut().insert(*name, value.clone());
        }
        if let Some(value) =
            self.traceparent.as_ref().filter(|_| !request.metadata().contains_key("traceparent"))
        {
            request.metadata_mut().insert("traceparent", value.clone());
        }
        Ok(request)
    }
}
