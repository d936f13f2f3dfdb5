//! Sets up logging to standard error.

use crate::config::{LineFormat, NodeConfig, log_filter};
use crate::{json_lines, output, terminal};
use tracing_subscriber::EnvFilter;

/// Sends the process's log to standard error, as the configuration says. The first call in a
/// process wins; later ones (embedded nodes, tests) change nothing.
///
/// A separate thread writes the lines, so call [`output::finish`] before the process exits.
pub fn init(config: &NodeConfig) {
    let filter = EnvFilter::try_new(directives(&config.log_filter))
        .unwrap_or_else(|_| EnvFilter::new(directives("info")));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(output::stderr)
        // Otherwise the subscriber would write its own errors directly to standard error, which may block.
        .log_internal_errors(false);
    // If a subscriber is set already, it belongs to the embedding program.
    let _already_set = match config.log_format {
        LineFormat::Text => lines.with_ansi(terminal::shows_colours(&std::io::stderr())).try_init(),
        LineFormat::Plain => lines.with_ansi(false).without_time().try_init(),
        LineFormat::Json => lines.json().flatten_event(true).try_init().map(|()| json_lines::enable()),
    };
}

/// Expands a filter into tracing directives. A bare level applies only to ringdove. More verbose messages from
/// dependencies must be requested explicitly, as in `info,openraft=debug`. openraft is limited to errors, because it
/// warns about every request that a dead peer doesn't answer, and ringdove already logs that once.
fn directives(filter: &str) -> String {
    let is_detailed = filter.contains(['=', ',']);
    let filter = log_filter::translated(filter);
    if is_detailed || matches!(filter.as_str(), "off" | "error") {
        return filter;
    }
    format!("{filter},openraft=error,foca=warn,quinn=warn,quinn_proto=warn,rustls=warn")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_is_about_ringdove() {
        let info = directives("info");
        assert!(info.starts_with("info,openraft=error"));
        assert!(EnvFilter::try_new(info).is_ok());
        assert_eq!(directives("info,openraft=debug"), "info,openraft=debug");
        assert_eq!(directives("error"), "error");
    }
}
