//! The rows of the command table for ACL, which connections answer without a partition (`session/acl/`).

use super::basic::help;
use super::secrets;
use crate::command::spec::{CommandSpec, Flags, Group, SessionOp};

const ANYONE: Flags = Flags::NOSCRIPT.and(Flags::STALE);
const ADMIN: Flags = ANYONE.and(Flags::ADMIN);

/// A subcommand of ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the subcommand of its name")]
pub enum AclOp {
    Cat,
    DelUser,
    DryRun,
    GenPass,
    GetUser,
    List,
    Load,
    Log,
    Save,
    SetUser,
    Users,
    WhoAmI,
}

#[rustfmt::skip] // One row per line.
pub(in crate::command) const SPECS: &[CommandSpec] = &[
    CommandSpec::session(Group::SERVER, "acl", -2, Flags::NONE, SessionOp::Help, "6.0.0", "Manage the cluster's users and their permissions, through subcommands")
        .with_subcommands(SUBCOMMANDS)
        .with_secrets(secrets::after_subcommand),
];

#[rustfmt::skip] // One row per line.
const SUBCOMMANDS: &[CommandSpec] = &[
    row("acl|cat", -2, ANYONE, AclOp::Cat, "6.0.0", "Name the categories that rules can refer to, or the commands of one category").with_usage("[<category>]"),
    row("acl|deluser", -3, ADMIN, AclOp::DelUser, "6.0.0", "Delete users from the cluster, and close their connections").logged().with_usage("<username> [<username> ...]"),
    row("acl|dryrun", -4, ADMIN, AclOp::DryRun, "7.0.0", "Check a command line against a user's permissions, and run nothing; returns OK, or the reason for a denial")
        .with_usage("<username> <command> [<arg> ...]")
        .with_secrets(secrets::acl_dry_run),
    row("acl|genpass", -2, ANYONE, AclOp::GenPass, "6.0.0", "Make up a random password in hexadecimal digits, of 256 bits by default").with_usage("[<bits>]"),
    row("acl|getuser", 3, ADMIN, AclOp::GetUser, "6.0.0", "Describe one user's flags, password hashes and permissions; returns null for an unknown user").with_usage("<username>"),
    help("acl|help", "6.0.0"),
    row("acl|list", 2, ADMIN, AclOp::List, "6.0.0", "Describe each user in one line of rules, as ACL SAVE writes it"),
    row("acl|load", 2, ADMIN, AclOp::Load, "6.0.0", "Replace the users of the cluster with those in this node's ACL file").logged(),
    row("acl|log", -2, ADMIN, AclOp::Log, "6.0.0", "List the latest commands and logins that this node has denied").with_usage("[<count>|RESET]"),
    row("acl|save", 2, ADMIN, AclOp::Save, "6.0.0", "Write the users of the cluster to this node's ACL file").logged(),
    row("acl|setuser", -3, ADMIN, AclOp::SetUser, "6.0.0", "Create or change a user on all nodes").logged()
        .with_usage("<username> [<rule> ...]")
        .with_secrets(secrets::after_subcommand),
    row("acl|users", 2, ADMIN, AclOp::Users, "6.0.0", "Name the cluster's users"),
    row("acl|whoami", 2, ANYONE, AclOp::WhoAmI, "6.0.0", "Name the user as whom this connection is logged in"),
];

const fn row(
    name: &'static str,
    arity: i16,
    flags: Flags,
    op: AclOp,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::session(Group::SERVER, name, arity, flags, SessionOp::Acl(op), since, summary)
}
