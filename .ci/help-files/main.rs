//! Writes the manual pages and the shell completions of `ringdove` to the directory that the argument names. The
//! directory gets the layout of `/usr/local/share`.

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const COMPLETIONS: [(Shell, &str, &str); 3] = [
    (Shell::Bash, "bash-completion/completions", "ringdove"),
    (Shell::Fish, "fish/vendor_completions.d", "ringdove.fish"),
    (Shell::Zsh, "zsh/site-functions", "_ringdove"),
];

fn main() -> Result<(), Box<dyn Error>> {
    let share: PathBuf = std::env::args_os().nth(1).ok_or("usage: ringdove-help-files DIRECTORY")?.into();

    let pages: PathBuf = share.join("man/man1");
    fs::create_dir_all(&pages)?;
    // The long version would describe the build of this generator.
    let mut program: Command = ringdove_cli::command_line().long_version(None).disable_help_subcommand(true);
    program.build();
    write_pages(&program, &pages)?;

    for (shell, directory, name) in COMPLETIONS {
        let directory: PathBuf = share.join(directory);
        fs::create_dir_all(&directory)?;
        let mut file = File::create(directory.join(name))?;
        clap_complete::generate(shell, &mut ringdove_cli::command_line(), "ringdove", &mut file);
    }
    Ok(())
}

/// Writes the manual pages of `command` and of its subcommands to `directory`.
fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    // clap_mangen omits an empty date from the title line, which moves the source into the place of the date.
    let page = Man::new(command.clone().after_help(None))
        .date("\"\"")
        .source(concat!("ringdove ", env!("CARGO_PKG_VERSION")));
    let mut file = File::create(directory.join(page.get_filename()))?;
    page.render(&mut file)?;
    closing_sections(command).to_writer(&mut file)?;
    command.get_subcommands().filter(|it| !it.is_hide_set()).try_for_each(|it| write_pages(it, directory))
}

/// Turns the text that ends `--help` into sections, such as EXAMPLES. clap_mangen would reflow the lines of that text.
fn closing_sections(command: &Command) -> Roff {
    let text: String = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let mut roff = Roff::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        match line.strip_suffix(':').filter(|_| !line.starts_with(' ')) {
            Some(heading) => roff.control("SH", [heading.to_uppercase().as_str()]).control("nf", []),
            None => roff.text([roman(line.strip_prefix("  ").unwrap_or(line))]),
        };
    }
    roff
}
