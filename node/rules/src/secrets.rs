//! Finds the passwords and keys in request bodies and rule files, by the names of their fields.

use serde_json::Value;
use url::form_urlencoded;

use crate::yaml::Yaml;

pub(crate) const MASK: &str = "REDACTED";
const ENDINGS: [&str; 12] = [
    "password",
    "passwd",
    "passwort",
    "passphrase",
    "passcode",
    "pwd",
    "secret",
    "apikey",
    "apitoken",
    "accesstoken",
    "authtoken",
    "refreshtoken",
];

/// Whether the name of a field suggests a password or a key.
pub fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let words: Vec<&str> =
        name.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty()).collect();
    let letters = words.concat();
    letters.starts_with("password")
        || ENDINGS.iter().any(|ending| letters.ends_with(ending))
        || matches!(
            words[..],
            [.., "pw" | "otp"] | ["pass"] | [.., "user" | "login" | "admin" | "auth", "pass"]
        )
}

/// A JSON or URL-encoded body with its secrets masked, or `None` if it has none.
pub fn mask_body(body: &str) -> Option<String> {
    if let Ok(mut value) = serde_json::from_str::<Value>(body) {
        return mask_json(&mut value).then(|| value.to_string());
    }
    let mut has_secret = false;
    let mut pairs = Vec::new();
    for pair in body.split('&') {
        let is_masked = form_urlencoded::parse(pair.as_bytes())
            .any(|(name, value)| is_secret(&name) && !value.is_empty());
        has_secret |= is_masked;
        pairs.push(match pair.split_once('=') {
            Some((name, _)) if is_masked => format!("{name}={MASK}"),
            _ => pair.to_owned(),
        });
    }
    has_secret.then(|| pairs.join("&"))
}

/// Returns whether it has masked anything. The parser has limited the depth.
fn mask_json(value: &mut Value) -> bool {
    match value {
        Value::Object(fields) => mask_fields(fields),
        Value::Array(items) => items.iter_mut().fold(false, |found, item| mask_json(item) | found),
        _ => false,
    }
}

pub(crate) fn mask_fields(fields: &mut serde_json::Map<String, Value>) -> bool {
    let mut has_secret = false;
    for (name, value) in fields {
        if is_secret(name) && (value.is_string() || value.is_number()) {
            *value = MASK.into();
            has_secret = true;
        } else {
            has_secret |= mask_json(value);
        }
    }
    has_secret
}

/// Whether a request in this rule file sends a password, a key or a cookie.
pub fn are_in_rules(file: &str) -> bool {
    Yaml::parse(file).is_ok_and(|yaml| are_in(&yaml.json()))
}

fn are_in(file: &Value) -> bool {
    let is_secret_header =
        |name: &String| is_secret(name) || matches!(&*name.to_ascii_lowercase(), "authorization" | "cookie");
    match file {
        Value::Array(items) => items.iter().any(are_in),
        Value::Object(entries) => entries.iter().any(|(key, value)| match key.as_str() {
            "form" | "json" => mask_json(&mut value.clone()),
            "headers" => value.as_object().is_some_and(|headers| headers.keys().any(is_secret_header)),
            "fields" => false,
            _ => are_in(value),
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_found_in_any_valid_rule_file() {
        for (fields, expected) in [
            ("password: x", true),
            ("password: x, account: 123456789012345678901234567890", true),
            ("q: x", false),
        ] {
            assert_eq!(
                are_in_rules(&format!("start: [{{url: /, form: {{{fields}}}}}]")),
                expected,
                "{fields}"
            );
        }
    }

    #[test]
    fn only_secrets_are_masked() {
        for (body, masked) in [
            ("u=a+b&user%5Bpassword%5D=x&pass1=y", Some("u=a+b&user%5Bpassword%5D=REDACTED&pass1=REDACTED")),
            (r#"[{"a":{"clientSecret":"x"}}]"#, Some(r#"[{"a":{"clientSecret":"REDACTED"}}]"#)),
            ("passengers=2&season_pass=1&bypass=1&page_token=x&keyword=password&password=", None),
            (r#"{ "secretary": "x" }"#, None),
        ] {
            assert_eq!(mask_body(body).as_deref(), masked);
        }
    }
}
