//! Suggestions for misspelt words.

/// The message for a word that is not among the `known` ones.
pub fn unknown(what: &str, word: &str, known: &[&str]) -> String {
    let word: String = word.chars().take(60).collect();
    let nearest = known
        .iter()
        .map(|name| (strsim::jaro_winkler(name, &word.to_lowercase()), name))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0));
    match nearest {
        Some((_, name)) => format!("unknown {what} `{word}`; did you mean `{name}`?"),
        None => format!("unknown {what} `{word}`; use one of: {}", known.join(", ")),
    }
}
