//! Log targets as users see them. Filters and JSON lines name the modules of the internal crates as `dolomedes::…`, so that
//! moving a module changes neither. A core.

use std::borrow::Cow;

/// Module paths with their public names. The first match counts.
const NAMES: [(&str, &str); 22] = [
    ("dolomedes_crawl::observe::hooks", "dolomedes::telemetry::crawl"),
    ("dolomedes_crawl::observe", "dolomedes::telemetry::metrics"),
    ("dolomedes_crawl::stages::s2_send", "dolomedes::crawl::fetch"),
    ("dolomedes_crawl::stages::s5_extract", "dolomedes::crawl::parse"),
    ("dolomedes_crawl::stages::s7_commit", "dolomedes::crawl::commit"),
    ("dolomedes_crawl::status", "dolomedes::crawl::status"),
    ("dolomedes_items", "dolomedes::items"),
    ("dolomedes_server::observe", "dolomedes::telemetry"),
    ("dolomedes_server::results", "dolomedes::jobs"),
    ("dolomedes_server::supervisor", "dolomedes::jobs"),
    ("dolomedes_server::timetable", "dolomedes::jobs::timetable"),
    ("dolomedes_sink::sink::files::append", "dolomedes::sink::output"),
    ("dolomedes_sink::sink::files::delivery", "dolomedes::sink::delivery"),
    ("dolomedes_sink::sink::ownership::ledger", "dolomedes::sink::ledger"),
    ("dolomedes_sink::sink::ownership::owner", "dolomedes::sink::owner"),
    ("dolomedes_sink::sink::pipeline::offset", "dolomedes::sink::offset"),
    ("dolomedes_sink::sink::settings::check", "dolomedes::sink::check"),
    ("dolomedes_web", "dolomedes::web"),
    ("dolomedes_telemetry", "dolomedes::telemetry"),
    ("dolomedes_crawl", "dolomedes"),
    ("dolomedes_server", "dolomedes"),
    ("dolomedes_sink", "dolomedes"),
];

/// The target of an event in `module`.
pub(super) fn public_name(module: &'static str) -> Cow<'static, str> {
    let renamed = NAMES.iter().find_map(|(path, name)| Some(format!("{name}{}", module.strip_prefix(path)?)));
    renamed.map_or(module.into(), Cow::Owned)
}

/// Extends the directives of an `EnvFilter` to the modules behind their targets. A target matches by prefix.
pub(super) fn translate_filter(filter: &str) -> String {
    let mut directives: Vec<(&str, &str)> = filter
        .split(',')
        .map(str::trim)
        .map(|directive| directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len())))
        .filter(|(target, _)| target.starts_with("dolomedes:"))
        .collect();
    // Two targets may select the same module. The longer one must come later to win.
    directives.sort_by_key(|(target, _)| target.len());
    let mut translated = filter.to_owned();
    for (target, rest) in directives {
        for (path, name) in NAMES {
            if let Some(below) = target.strip_prefix(name).or(name.starts_with(target).then_some("")) {
                translated.push_str(&format!(",{path}{below}{rest}"));
            }
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn a_filter_selects_a_module_exactly_if_it_selects_its_public_name() {
        let modules = [
            ("dolomedes_crawl::observe::hooks", "dolomedes::telemetry::crawl"),
            ("dolomedes_crawl::observe::storage", "dolomedes::telemetry::metrics::storage"),
            ("dolomedes_crawl::crawl::open", "dolomedes::crawl::open"),
            ("dolomedes_server::observe::events", "dolomedes::telemetry::events"),
            ("dolomedes_crawl::status::watch", "dolomedes::crawl::status::watch"),
            ("dolomedes_server::api::jobs", "dolomedes::api::jobs"),
            ("dolomedes_sink::sink::pipeline", "dolomedes::sink::pipeline"),
            ("dolomedes_sink::sink::settings::check", "dolomedes::sink::check"),
            ("dolomedes_telemetry::logs", "dolomedes::telemetry::logs"),
            ("dolomedes::cli::node", "dolomedes::cli::node"),
            ("dolomedes_raft::group", "dolomedes_raft::group"),
        ];
        for filter in [
            "dolomedes=debug",
            "info,dolomedes::telemetry=debug",
            "dolomedes::telemetry::crawl=off,dolomedes::tele=debug",
            "dolomedes=info,dolomedes::crawl::open=warn,dolomedes::sink",
            "dolomedes::telemetry::events=error,dolomedes::=info",
        ] {
            let typed: Targets = filter.parse().unwrap();
            let translated: Targets = translate_filter(filter).parse().unwrap();
            for (module, name) in modules {
                assert_eq!(public_name(module), name);
                for level in [Level::WARN, Level::INFO, Level::DEBUG] {
                    let expected = typed.would_enable(name, &level);
                    assert_eq!(
                        translated.would_enable(module, &level),
                        expected,
                        "{filter}: {module} {level}"
                    );
                }
            }
        }
    }
}
