//! Where a node is, and to which places a job is limited.

use crate::JobOptions;

const MAX_NAME_BYTES: usize = 63;

/// Checks the name of a zone, or the key or value of a label.
pub fn name(text: &str) -> Result<String, String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    if text.is_empty() || text.len() > MAX_NAME_BYTES || !text.bytes().all(allowed) {
        return Err(format!("expected up to {MAX_NAME_BYTES} letters, digits and the characters - _ . /"));
    }
    Ok(text.to_owned())
}

/// Checks a label.
pub fn label(text: &str) -> Result<String, String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, such as network=residential")?;
    Ok(format!("{}={}", name(key.trim())?, name(value.trim())?))
}

/// The nodes that may crawl a job. The default allows all.
#[derive(Debug, Default)]
pub struct NodeSelector {
    zones: Vec<String>,
    labels: Vec<String>,
}

impl NodeSelector {
    /// Checks a job's options.
    pub fn of(options: &JobOptions) -> anyhow::Result<Self> {
        let mut selector = Self::default();
        for zone in options.node_zone.iter().flat_map(|list| list.split(',')) {
            selector
                .zones
                .push(name(zone.trim()).map_err(|cause| anyhow::anyhow!("--node-zone `{zone}`: {cause}"))?);
        }
        for text in options.node_label.iter().flat_map(|list| list.split(',')) {
            selector
                .labels
                .push(label(text).map_err(|cause| anyhow::anyhow!("--node-label `{text}`: {cause}"))?);
        }
        Ok(selector)
    }

    /// Whether it names no zone and no label.
    pub fn allows_all(&self) -> bool {
        self.zones.is_empty() && self.labels.is_empty()
    }

    /// Why a node may not crawl the job.
    pub fn refusal(&self, zone: &str, labels: &[String]) -> Option<String> {
        let is_in_zone = self.zones.is_empty() || self.zones.iter().any(|wanted| wanted == zone);
        if is_in_zone && self.labels.iter().all(|wanted| labels.contains(wanted)) {
            return None;
        }

        let mut flags = Vec::from_iter(self.labels.iter().map(|label| format!("--label {label}")));
        if !self.zones.is_empty() {
            flags.push(format!("--zone {}", self.zones.join(" or ")));
        }
        Some(format!("the job needs a node that was started with {}", flags.join(" and ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_needs_one_of_the_zones_and_all_labels() {
        let options = JobOptions {
            node_zone: vec!["lisbon, ohio".into()],
            node_label: vec!["a=1".into(), "b = 2".into()],
            ..JobOptions::default()
        };
        let selector = NodeSelector::of(&options).unwrap();
        for (zone, labels, is_allowed) in [
            ("ohio", "b=2 a=1 c=3", true),
            ("ohio", "a=1", false),
            ("lisbon", "a=1 b=3", false),
            ("", "a=1 b=2", false),
        ] {
            let labels = Vec::from_iter(labels.split(' ').map(str::to_owned));
            assert_eq!(selector.refusal(zone, &labels).is_none(), is_allowed, "{zone} {labels:?}");
        }
    }
}
