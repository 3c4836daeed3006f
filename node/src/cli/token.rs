//! `dolomedes cluster token …`: creates, lists and revokes join and access tokens.

use anyhow::{Context as _, anyhow, bail};
use clap::Subcommand;
use data_encoding::HEXLOWER;
use dolomedes_netproto::wire::{Access, Token, TokenKind, v1};
use dolomedes_server::api::Role;
use serde_json::{Value, json};

use super::{
    Usage,
    time::{span, time},
    to::To,
};

/// The default TTL of a join token.
const JOIN_TTL_MS: u64 = 24 * 60 * 60 * 1_000;
/// Hex digits of the hash that are shown as a token's id.
const SHORT_ID: usize = 12;
/// Minimum length of an id prefix.
const MIN_ID_PREFIX: usize = 4;

#[derive(Subcommand)]
pub(super) enum TokenCommand {
    /// Create an access token or a join token; it is printed only once
    Create {
        #[command(flatten)]
        to: To,
        /// Create a join token for new nodes instead of an access token
        #[arg(long)]
        join: bool,
        /// What the access token allows [default: admin]
        #[arg(long, value_name = "ROLE", conflicts_with = "join")]
        role: Option<Role>,
        /// Token lifetime, such as 30m or 7d, up to a year [default: 24h for join tokens, otherwise unlimited]
        #[arg(long, value_name = "DURATION", value_parser = time)]
        ttl: Option<u64>,
        /// Maximum number of nodes that can join with it [default: unlimited]
        #[arg(long, value_name = "N", requires = "join", value_parser = clap::value_parser!(u32).range(1..))]
        uses: Option<u32>,
        /// Label shown in the token list
        #[arg(long, value_name = "TEXT", default_value = "")]
        label: String,
    },
    /// List valid tokens, without their secrets
    List {
        #[command(flatten)]
        to: To,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Revoke a token; takes effect within two seconds
    Revoke {
        #[command(flatten)]
        to: To,
        /// Token id, a prefix of the id, or the token itself
        #[arg(value_name = "ID", required_unless_present = "old_ca")]
        which: Option<String>,
        /// Revoke all tokens that were created before the last `cluster rotate-ca`
        #[arg(long, conflicts_with = "which")]
        old_ca: bool,
    },
}

/// Runs a command and returns its output.
pub(super) async fn execute(command: TokenCommand) -> anyhow::Result<String> {
    match command {
        TokenCommand::Create { to, join, role, ttl, uses, label } => {
            create(&to, join, role, ttl, uses, label).await
        }
        TokenCommand::List { to, json } => {
            let client = to.client()?;
            let mut tokens = client.list_tokens().await?;
            let old = match to.credentials()? {
                Access::Insecure => Vec::new(),
                _ => client.ca_status().await?.old_tokens,
            };
            let is_old = |token: &v1::TokenInfo| old.contains(&token.hash);
            tokens.sort_by_key(|token| std::cmp::Reverse(token.age_ms));
            Ok(if json { as_json(&tokens, is_old).to_string() } else { as_text(&tokens, is_old) })
        }
        TokenCommand::Revoke { to, which: None, .. } => revoke_old(&to).await,
        TokenCommand::Revoke { to, which: Some(which), .. } => {
            let client = to.client()?;
            let hash = match which.parse::<Token>() {
                Ok(token) => token.hash(),
                Err(_) => find_by_prefix(&client.list_tokens().await?, &which)?,
            };
            client.revoke_token(hash).await?;
            Ok(format!("token {} is revoked", short(&hash)))
        }
    }
}

/// Revokes the tokens that pin a former CA, unless the caller depends on one of them.
async fn revoke_old(to: &To) -> anyhow::Result<String> {
    let client = to.client()?;
    let status = client.ca_status().await?;
    if status.phase() != dolomedes_netproto::wire::v1::CaPhase::Idle {
        bail!(
            "nothing is revoked, because the CA is still being rotated; finish that with `dolomedes cluster rotate-ca`"
        );
    }
    let old = status.old_tokens;
    if let Access::Token(own) = to.credentials()?
        && old.iter().any(|hash| **hash == own.hash())
    {
        bail!(
            "nothing is revoked, because this command's own token pins a former CA; create another with `dolomedes cluster \
             token create` and use that, or pass --data-dir"
        );
    }
    let mut lines = Vec::new();
    for hash in old {
        let hash = <[u8; 32]>::try_from(&*hash).ok().context("the cluster sent an invalid token hash")?;
        client.revoke_token(hash).await?;
        lines.push(format!("token {} is revoked", short(&hash)));
    }
    Ok(if lines.is_empty() { "no token pins a former CA".to_owned() } else { lines.join("\n") })
}

async fn create(
    to: &To,
    join: bool,
    role: Option<Role>,
    ttl: Option<u64>,
    uses: Option<u32>,
    label: String,
) -> anyhow::Result<String> {
    let (kind, wire_kind, ttl) = match join {
        true => (TokenKind::Join, v1::TokenKind::Join, Some(ttl.unwrap_or(JOIN_TTL_MS))),
        false => (TokenKind::Access, v1::TokenKind::Access, ttl),
    };
    // Only a secure cluster has tokens.
    to.ca()?;
    let client = to.client()?;
    let fingerprint = client.ca_status().await?.fingerprint;
    let ca = (*fingerprint).try_into().ok().context("the cluster sent an invalid CA fingerprint")?;
    let token = Token::draw(kind, ca).context("cannot generate a random token")?;
    let request = v1::CreateTokenRequest {
        hash: token.hash().to_vec().into(),
        kind: wire_kind as i32,
        label,
        ttl_ms: ttl.unwrap_or(0),
        uses: uses.unwrap_or(0),
    };
    match role {
        None | Some(Role::Admin) => client.create_token(request).await?,
        Some(role) => client.create_role_token(request, role.to_wire()).await?,
    }
    let lasts = ttl.map_or("until it is revoked".to_owned(), |ttl| format!("for {}", span(ttl)));
    let id = short(&token.hash());
    if join {
        let uses = uses.map_or(String::new(), |uses| format!(" and {uses} nodes"));
        eprintln!("join token {id}, valid {lasts}{uses}. Run this on the new machine, replacing TOKEN:");
        eprintln!(
            "  dolomedes node --data-dir DIR --listen HOST:PORT --join {} --token TOKEN",
            to.members()?
        );
    } else {
        eprintln!("access token {id}, valid {lasts}; pass it with --token or set DOLOMEDES_TOKEN");
        match role {
            Some(role) => eprintln!("it has the {} role", role.name()),
            None => eprintln!(
                "it has the admin role, so it can manage tokens and remove nodes; limit it with --role read, or another role"
            ),
        }
    }
    Ok(token.reveal())
}

/// Finds a token's hash by an id prefix.
fn find_by_prefix(tokens: &[v1::TokenInfo], name: &str) -> anyhow::Result<[u8; 32]> {
    let name = name.to_ascii_lowercase();
    if name.len() < MIN_ID_PREFIX || name.bytes().any(|byte| !byte.is_ascii_hexdigit()) {
        return Err(Usage(anyhow!(
            "`{name}` is not a token or a token id; `dolomedes cluster token list` shows the ids"
        ))
        .into());
    }
    let mut found = tokens.iter().filter(|token| HEXLOWER.encode(&token.hash).starts_with(&name));
    match (found.next(), found.next()) {
        (Some(token), None) => {
            <[u8; 32]>::try_from(token.hash.as_ref()).ok().context("the cluster sent an invalid token hash")
        }
        (None, _) => bail!("there is no token {name}; `dolomedes cluster token list` shows the ids"),
        (Some(_), Some(_)) => bail!("more than one token id starts with {name}; use a longer prefix"),
    }
}

/// The id of the token with this hash.
pub(super) fn short(hash: &[u8]) -> String {
    HEXLOWER.encode(hash).chars().take(SHORT_ID).collect()
}

fn kind(token: &v1::TokenInfo) -> &'static str {
    match token.kind() {
        v1::TokenKind::Join => "join",
        v1::TokenKind::Access => "access",
        v1::TokenKind::Unspecified => "unknown",
    }
}

fn role(token: &v1::TokenInfo) -> Option<&'static str> {
    (token.kind() == v1::TokenKind::Access)
        .then(|| Role::from_wire(token.role()).unwrap_or(Role::Admin).name())
}

fn as_json(tokens: &[v1::TokenInfo], is_old: impl Fn(&v1::TokenInfo) -> bool) -> Value {
    let tokens: Vec<Value> = tokens
        .iter()
        .map(|token| {
            json!({
                "id": short(&token.hash),
                "kind": kind(token),
                "role": role(token),
                "label": token.label,
                "age_ms": token.age_ms,
                "left_ms": token.left_ms,
                "uses_left": token.uses_left,
                "old_ca": is_old(token),
            })
        })
        .collect();
    json!({"tokens": tokens})
}

fn as_text(tokens: &[v1::TokenInfo], is_old: impl Fn(&v1::TokenInfo) -> bool) -> String {
    let mut lines = vec![format!(
        "{:<width$}  {:<6}  {:<12}  {:<9}  {:<10}  label",
        "id",
        "kind",
        "expires in",
        "uses left",
        "role",
        width = SHORT_ID
    )];
    for token in tokens {
        lines.push(format!(
            "{}  {:<6}  {:<12}  {:<9}  {:<10}  {}{}",
            short(&token.hash),
            kind(token),
            token.left_ms.map_or("never".to_owned(), span),
            token.uses_left.map_or("any".to_owned(), |uses| uses.to_string()),
            role(token).unwrap_or("-"),
            token.label,
            if is_old(token) { " (old CA)" } else { "" },
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_found_by_an_id_prefix() {
        let token = |first: u8| v1::TokenInfo { hash: vec![first; 32].into(), ..v1::TokenInfo::default() };
        let tokens = [token(0xab), token(0xac)];
        assert_eq!(find_by_prefix(&tokens, "ABAB").unwrap(), [0xab; 32]);
        for (name, says) in
            [("abc0", "no token"), ("ab", "not a token"), ("xyzxyz", "not a token"), ("", "not a token")]
        {
            let error = find_by_prefix(&tokens, name).unwrap_err().to_string();
            assert!(error.contains(says), "{name}: {error}");
        }
        let twins = [token(0xab), token(0xab)];
        assert!(find_by_prefix(&twins, "abab").unwrap_err().to_string().contains("more than one"));
    }
}
