//! Writes the manual pages and the shell completions of `ringdove` to the directory that the argument names. The
//! directory gets the layout of `/usr/local/share`.

use clap_complete::Shell;
use std::error::Error;
use std::fs::{self, File};
use std::path::PathBuf;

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
    clap_mangen::generate_to(ringdove_cli::command_line().long_version(None), pages)?;

    for (shell, directory, name) in COMPLETIONS {
        let directory: PathBuf = share.join(directory);
        fs::create_dir_all(&directory)?;
        let mut file = File::create(directory.join(name))?;
        clap_complete::generate(shell, &mut ringdove_cli::command_line(), "ringdove", &mut file);
    }
    Ok(())
}
