//! Web Bot Auth: HTTP message signatures (RFC 9421) that tell a site who is crawling it.

use std::{fmt, path::Path, sync::Arc};

use anyhow::{Context as _, ensure};
use aws_lc_rs::{
    digest::{SHA256, digest},
    rand,
    signature::{Ed25519KeyPair, KeyPair as _},
};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use http::{HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::{Position, Url};

/// Where verifiers look for an agent's keys.
pub const DIRECTORY_PATH: &str = "/.well-known/http-message-signatures-directory";
/// A signature can be replayed to its host for this long. It has to outlast the wait for a connection.
const LIFETIME_SECONDS: u64 = 300;
/// Verifiers refuse a signature from the future.
const CLOCK_SKEW_SECONDS: u64 = 5;
const MAX_FILE_BYTES: u64 = 64 << 10;

/// A private JSON Web Key (RFC 8037), with two members of ours.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    kty: String,
    crv: String,
    x: String,
    d: String,
    agent: String,
    #[serde(default)]
    dictionary: bool,
}

/// An Ed25519 key, and the origin that publishes it.
pub struct Signer {
    key: Ed25519KeyPair,
    /// The key's thumbprint (RFC 7638).
    id: String,
    agent: Url,
    /// Whether `Signature-Agent` is a dictionary, as in the current draft, and not the string that most verifiers expect.
    is_dictionary: bool,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Parses the origin that publishes a key.
pub fn agent(text: &str) -> anyhow::Result<Url> {
    let is_origin =
        |url: &Url| url.as_str() == format!("https://{}/", authority(url)) && !url.as_str().contains('"');
    Url::parse(text)
        .ok()
        .filter(is_origin)
        .context("the agent must be an https origin without a path, such as https://bot.example.com")
}

fn authority(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

fn public_key(key: &Ed25519KeyPair) -> String {
    BASE64URL_NOPAD.encode(key.public_key().as_ref())
}

impl Signer {
    /// The text of a new key file.
    pub fn generate(agent: &Url, dictionary: bool) -> anyhow::Result<String> {
        let mut seed = [0; 32];
        rand::fill(&mut seed)?;
        let x = public_key(&Ed25519KeyPair::from_seed_unchecked(&seed)?);
        let file = KeyFile {
            kty: "OKP".into(),
            crv: "Ed25519".into(),
            x,
            d: BASE64URL_NOPAD.encode(&seed),
            agent: agent.origin().ascii_serialization(),
            dictionary,
        };
        Ok(serde_json::to_string_pretty(&file)? + "\n")
    }

    /// Reads a key file. No error quotes its text.
    pub fn load(path: &Path) -> anyhow::Result<Arc<Self>> {
        ensure!(
            !path.to_string_lossy().contains("\"d\""),
            "--signing-key takes the path of a file, and not its text"
        );
        let signer =
            dolomedes_options::document::read_text(path, MAX_FILE_BYTES).and_then(|text| Self::parse(&text));
        signer.map(Arc::new).with_context(|| format!("cannot use the signing key `{}`", path.display()))
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        const INVALID: &str =
            "it is not an Ed25519 JSON Web Key with an `agent`; make one with `dolomedes key create`";
        let file: KeyFile = serde_json::from_str(text).ok().context(INVALID)?;
        let seed = BASE64URL_NOPAD.decode(file.d.as_bytes()).ok().context(INVALID)?;
        let key = Ed25519KeyPair::from_seed_unchecked(&seed)
            .ok()
            .filter(|key| public_key(key) == file.x)
            .context(INVALID)?;
        let members = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, file.x);
        let id = BASE64URL_NOPAD.encode(digest(&SHA256, members.as_bytes()).as_ref());
        Ok(Self { key, id, agent: agent(&file.agent)?, is_dictionary: file.dictionary })
    }

    /// Adds the signature of a request. `now` is in Unix seconds.
    pub(crate) fn sign(&self, url: &Url, now: u64, headers: &mut HeaderMap) -> anyhow::Result<()> {
        let agent = format!("\"{}\"", self.agent.origin().ascii_serialization());
        let (component, member) = if self.is_dictionary {
            (r#""signature-agent";key="sig1""#, "sig1=")
        } else {
            (r#""signature-agent""#, "")
        };
        // The server checks the name that it is asked for.
        let mut asked = url.clone();
        if let Some(host) = headers.get(http::header::HOST) {
            asked = format!("{}://{}", url.scheme(), host.to_str()?)
                .parse()
                .context("the Host header is invalid")?;
        }
        let covered = [(r#""@authority""#, authority(&asked)), (component, &agent)];
        let [input, signature] = self.signature(&covered, now, LIFETIME_SECONDS, "web-bot-auth")?;

        // Archives leave out the values of sensitive headers.
        let mut signature = HeaderValue::try_from(format!("sig1={signature}"))?;
        signature.set_sensitive(true);
        headers.insert("signature-agent", format!("{member}{agent}").try_into()?);
        headers.append("signature-input", format!("sig1={input}").try_into()?);
        headers.append("signature", signature);
        Ok(())
    }

    /// The members of `Signature-Input` and `Signature` that cover these components.
    fn signature(
        &self,
        covered: &[(&str, &str)],
        now: u64,
        lifetime: u64,
        tag: &str,
    ) -> anyhow::Result<[String; 2]> {
        let mut nonce = [0; 64];
        rand::fill(&mut nonce)?;
        let input = format!(
            r#"({});created={};keyid="{}";alg="ed25519";expires={};nonce="{}";tag="{tag}""#,
            Vec::from_iter(covered.iter().map(|(name, _)| *name)).join(" "),
            now.saturating_sub(CLOCK_SKEW_SECONDS),
            self.id,
            now.saturating_add(lifetime),
            BASE64.encode(&nonce)
        );

        let mut base: String = covered.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
        base += &format!("\"@signature-params\": {input}");
        Ok([input, format!(":{}:", BASE64.encode(self.key.try_sign(base.as_bytes())?.as_ref()))])
    }
}

/// The response that publishes an agent's keys.
#[derive(Serialize)]
pub struct Directory {
    /// Where it must be served.
    pub url: String,
    /// With a signature by each key.
    pub headers: std::collections::BTreeMap<&'static str, String>,
    /// The public keys.
    pub body: String,
}

impl Directory {
    /// Its signatures are valid for `lifetime` seconds from `now`.
    pub fn new(signers: &[Arc<Signer>], now: u64, lifetime: u64) -> anyhow::Result<Self> {
        let agent = &signers.first().context("a directory needs a key")?.agent;
        ensure!(
            signers.iter().all(|it| it.agent == *agent),
            "the keys have different agents; make a directory for each agent"
        );
        let keys = Vec::from_iter(
            signers
                .iter()
                .map(|it| json!({"kty": "OKP", "crv": "Ed25519", "kid": it.id, "x": public_key(&it.key)})),
        );
        let body = format!("{}\n", json!({"keys": keys}));
        let content_digest =
            format!("sha-256=:{}:", BASE64.encode(digest(&SHA256, body.as_bytes()).as_ref()));

        let covered = [(r#""@authority";req"#, authority(agent)), (r#""content-digest""#, &content_digest)];
        let (mut inputs, mut signatures) = (Vec::new(), Vec::new());
        for (number, signer) in (1..).zip(signers) {
            let [input, signature] =
                signer.signature(&covered, now, lifetime, "http-message-signatures-directory")?;
            inputs.push(format!("sig{number}={input}"));
            signatures.push(format!("sig{number}={signature}"));
        }

        let headers = [
            ("Content-Type", "application/http-message-signatures-directory+json".to_owned()),
            ("Content-Digest", content_digest),
            ("Signature-Input", inputs.join(", ")),
            ("Signature", signatures.join(", ")),
        ];
        Ok(Self { url: agent.join(DIRECTORY_PATH)?.into(), headers: headers.into(), body })
    }
}
