//! Parses `log-filter`, and finds the words in it that are probably mistakes.
//!
//! A word that is no level names a log target. A misspelt level therefore turns off every other target.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// The crates whose log lines can reach kvnode's log.
const LOGGING_CRATES: [&str; 12] = [
    "kvnode",
    "kvnode_runtime",
    "fjall",
    "h2",
    "hyper",
    "hyper_util",
    "log",
    "lsm_tree",
    "mio",
    "rustls",
    "sled",
    "tokio",
];

/// Parses a filter such as `info` or `warn,kvnode::node=debug`. An empty filter logs only errors.
pub fn parse(text: &str) -> Result<Targets, String> {
    let directives = directives(text).collect::<Vec<_>>().join(",");
    if directives.is_empty() {
        return Ok(Targets::new().with_default(LevelFilter::ERROR));
    }
    directives.parse().map_err(|_| {
        format!("expected error, warn, info, debug, or a filter such as info,kvnode::node=debug, found {text:?}")
    })
}

/// Returns a warning for each word that stands alone, and is neither a level nor a known target.
#[must_use]
pub fn warnings(text: &str) -> Vec<String> {
    let is_known = |word: &str| {
        word.parse::<LevelFilter>().is_ok()
            || word.split("::").next().is_some_and(|name| LOGGING_CRATES.contains(&name))
    };
    let unknown = directives(text).filter(|directive| !directive.contains('=') && !is_known(directive));
    let describe = |word| {
        format!(
            "log-filter: {word:?} is neither a level nor a known target, so it logs nothing; use error, warn, info or debug"
        )
    };
    unknown.map(describe).collect()
}

/// Span directives (`[request{key=a}]=debug`) are left out, because kvnode has no spans.
fn directives(text: &str) -> impl Iterator<Item = String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty() && !part.contains(['[', ']']));
    parts.map(|part| {
        let (target, level) = part.split_at(part.rfind('=').map_or(0, |position| position + 1));
        if level.eq_ignore_ascii_case("warning") { format!("{target}warn") } else { part.to_owned() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn max_level(text: &str, target: &str) -> LevelFilter {
        let filter = parse(text).expect("a good filter");
        let levels = [LevelFilter::ERROR, LevelFilter::WARN, LevelFilter::INFO, LevelFilter::DEBUG, LevelFilter::TRACE];
        let is_enabled = |level: &LevelFilter| filter.would_enable(target, &level.into_level().expect("not off"));
        levels.into_iter().filter(is_enabled).max().unwrap_or(LevelFilter::OFF)
    }

    #[test]
    fn filter_sets_level_per_target() {
        for (text, target, expected) in [
            ("info", "kvnode::node", LevelFilter::INFO),
            ("INFO", "sled", LevelFilter::INFO),
            ("Warning", "kvnode::node", LevelFilter::WARN),
            ("info,sled=warning", "sled", LevelFilter::WARN),
            ("warn, kvnode::node=debug,", "kvnode::node::change", LevelFilter::DEBUG),
            ("warn,kvnode::node=debug", "kvnode::api", LevelFilter::WARN),
            ("off", "kvnode::node", LevelFilter::OFF),
            ("", "kvnode::node", LevelFilter::ERROR),
            ("info,[request{key=a,part=1}]=debug", "kvnode::node", LevelFilter::INFO),
        ] {
            assert_eq!(max_level(text, target), expected, "{text} for {target}");
            assert_eq!(warnings(text), [""; 0], "{text}");
        }
        assert!(parse("kvnode=loud").is_err());
    }

    #[test]
    fn every_word_that_silences_errors_by_accident_is_named() {
        for word in ["err", "fatal", "verbose", "information", "none", "warn;", "error", "warning", "kvnode", "3"] {
            let is_silenced = max_level(word, "kvnode::node") == LevelFilter::OFF;
            assert_eq!(warnings(word).len(), usize::from(is_silenced), "{word}");
        }
    }
}
