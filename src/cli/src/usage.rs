//! The list of subcommands in `--help`, and error messages for invalid command lines.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use ringdove_core::text::revealed;
use ringdove_server::config::{place_of_secret, removed};

/// Lists the subcommands of `program` in groups. Each of `groups` names its first subcommand and its heading.
pub fn with_groups(program: clap::Command, groups: &[(&str, &str)]) -> clap::Command {
    let (header, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    let width: usize = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for command in program.get_subcommands() {
        let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
        if let Some((_, heading)) = groups.iter().find(|(first, _)| *first == name) {
            template += &format!("\n{header}{heading}:{header:#}\n");
        }
        template += &format!("  {literal}{name:width$}{literal:#}  {about}");
        template.extend(command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")));
        template.push('\n');
    }
    program.help_template(template + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
}

/// Prints why the command line is refused, or the requested help, and ends the process.
pub fn refuse(error: clap::Error) -> ! {
    explained(error).exit()
}

/// Adds a hint to the error where one helps, removes secrets from it, and escapes invisible characters.
fn explained(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg)
        && error.kind() == ErrorKind::UnknownArgument
        && argument.starts_with("--")
    {
        if argument.starts_with("-----") {
            let reason = "an argument contains a key or certificate; pass the name of its file instead\n";
            return clap::Error::raw(ErrorKind::UnknownArgument, reason);
        }
        let name = argument.trim_start_matches('-').split('=').next().unwrap_or_default();
        if let Some(reason) = removed(name) {
            return clap::Error::raw(ErrorKind::UnknownArgument, reason + "\n");
        }
        if let Some(place) = place_of_secret(name) {
            let of_client: &str = if place.contains("password") {
                ", and other subcommands than `node` take --password-file"
            } else {
                ""
            };
            let reason = format!(
                "there is no --{name}, because every user of this machine can see command-line \
                    arguments: {place}{of_client}\n"
            );
            return clap::Error::raw(ErrorKind::UnknownArgument, reason);
        }
    }
    if let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) {
        let shown = revealed(value);
        error.insert(ContextKind::InvalidValue, ContextValue::String(shown));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::Parser;

    fn refusal(words: &[&str]) -> String {
        let parsed = Cli::try_parse_from([&["ringdove"], words].concat());
        explained(parsed.err().expect("a refusal")).to_string()
    }

    #[test]
    fn a_removed_flag_names_its_replacement() {
        for words in [&["node", "--unbatched-replication", "1"][..], &["node", "--unbatched-replication=1"]] {
            assert!(refusal(words).contains("was removed in version 0.6.0: leave it out"), "{words:?}");
        }
    }

    #[test]
    fn secrets_are_not_repeated() {
        for words in [
            &["node", "--secret", "hunter2"][..],
            &["node", "--secret=hunter2"],
            &["--require-pass", "hunter2"],
            &["node", "--requirepass=hunter2"],
            &["get", "--password=hunter2", "key"],
        ] {
            let text = refusal(words);
            assert!(!text.contains("hunter2") && text.contains("-file"), "{words:?}: {text}");
        }
    }

    #[test]
    fn invisible_characters_are_shown() {
        let text = refusal(&["node", "--name", "a\rb"]);
        assert!(text.contains("'a\\rb'") && !text.contains('\r'), "{text}");
    }
}
