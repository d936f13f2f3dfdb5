//! CONFIG REWRITE, STORED and UNSET, which concern the values that outlast a restart.

use super::own::is_shared;
use super::{HOLD_LEVEL, OwnSettings, canonical_name, visit_all};
use crate::answer::{Answer, Context};
use crate::{Host, NodeInfo};
use ringdove_commands::command::CommandError;
use ringdove_core::acl::DEFAULT_USER;
use ringdove_core::catalog::shared::{
    EVENTS, MEMORY_LIMIT, PASSWORD, SURVIVAL, SettingsChange, Value, Values, default_user,
};
use ringdove_core::catalog::{Catalog, CatalogChange};
use ringdove_core::ids::Level;
use ringdove_core::resp::ReplyWriter;
use ringdove_core::table::Table;

/// CONFIG REWRITE: succeeds only if a restart of this node would undo no CONFIG SET. At level 7, the command stores the values for that.
pub(crate) fn rewrite(cx: &mut Context<'_, impl Host>) -> Result<Answer, CommandError> {
    let (own, table): (OwnSettings, &Table) = (cx.host.own_settings(), cx.host.table());
    let mut unsaved: Values = own.unsaved(&table.catalog);
    if table.catalog.user(DEFAULT_USER).is_some_and(|(_, user)| !user.uses_node_password) {
        unsaved.remove(PASSWORD);
    }
    let is_lost = |name: &str| {
        table.level >= Level::SHARED_SETTINGS || own.is_given(name) || [PASSWORD, HOLD_LEVEL].contains(&name)
    };
    let mut lost: Values = unsaved.clone().take_if(&is_lost);
    let mut remedy: &str = "Put each value into this node's flags, variables or files";
    if !cx.host.keeps_data() && table.live_members().nth(1).is_none() {
        lost.extend(&differences(&own, table));
        remedy = "This node has no data directory and no peer, so put each value into its flags, variables or files";
    }
    if !lost.is_empty() {
        let names: Vec<&str> = lost.iter().map(|(name, _)| name).collect();
        return Err(CommandError::err(format_args!(
            "A restart would undo CONFIG SET {}, so nothing was stored. {remedy}",
            names.join(", ")
        )));
    }
    Ok(store(&mut unsaved.texts().map(|(name, text)| (name, Some(text))), &mut cx.reply))
}

/// The values in effect that differ from the node's flags and files.
fn differences(own: &OwnSettings, table: &Table) -> Values {
    let mut values: Values = own.in_effect(&table.catalog);
    values.insert_text(SURVIVAL, table.settings.survival.as_str());
    values.insert_text(EVENTS, &table.notifications.letters());
    values.insert_text("replicas", &table.settings.replicas.to_string());
    values.insert_text("min-copies", &table.settings.min_copies.to_string());
    // An ACL file may define the default user.
    if table
        .catalog
        .user(DEFAULT_USER)
        .is_none_or(|it| !table.catalog.is_seeded_with(std::slice::from_ref(it.1)))
    {
        let password = default_user(table, values.password()).passwords.last().copied();
        values.insert(PASSWORD, Value::Password(password));
    }
    values.clone().take_if(&|name| values.get(name) != own.flags().get(name))
}

/// CONFIG UNSET: returns parameters to the values of the members' settings.
pub(crate) fn unset(cx: &mut Context<'_, impl Host>, words: &[&[u8]]) -> Result<Answer, CommandError> {
    let (own, table): (OwnSettings, &Table) = (cx.host.own_settings(), cx.host.table());
    let shares: bool = table.level >= Level::SHARED_SETTINGS;
    let mut known: Vec<String> = table.catalog.parameters().map(|(name, _)| name.to_owned()).collect();
    visit_all(cx.telemetry, cx.host, &mut |name, _| known.push(name.to_owned()));
    known.retain(|name| {
        !["replicas", "min-copies", HOLD_LEVEL].contains(&&**name)
            && (shares || ![EVENTS, SURVIVAL].contains(&&**name))
    });
    let (mut names, mut values) = (Vec::new(), Values::new());
    for name in words.iter().map(|word| canonical_name(word)) {
        if !known.contains(&name) {
            let name: String = name.chars().take(128).collect();
            return Err(CommandError::err(format_args!("'{name}' is no parameter that the cluster stores")));
        }
        let value: Option<&Value> = table.catalog.shared().agreed().get(&name).or(own.flags().get(&name));
        value.filter(|_| is_shared(&name)).into_iter().for_each(|it| values.insert(&name, it.clone()));
        names.extend(Some(name).filter(|it| !names.contains(it)));
    }
    if names.iter().any(|name| name == MEMORY_LIMIT) {
        let limit: Values = own.flags().clone().take_if(&|name| name == MEMORY_LIMIT);
        cx.host.set_parameters(&limit, true).map_err(CommandError::err)?;
    }
    Ok(match shares {
        true => Answer::Catalog(CatalogChange::Settings(SettingsChange::Unset(names, values))),
        false => store(&mut names.iter().map(|name| (name.as_str(), None)), &mut cx.reply),
    })
}

/// CONFIG STORED: the parameters whose values differ from the members' last agreement.
pub(crate) fn list(node_info: &impl NodeInfo, reply: &mut ReplyWriter<'_>) {
    let catalog: &Catalog = &node_info.table().catalog;
    let agreed: &Values = catalog.shared().agreed();
    let stored = || catalog.parameters().filter(|&(name, text)| agreed.text(name) != Some(text));
    reply.map(stored().count());
    for (name, value) in stored() {
        reply.field(name).bulk(value.as_bytes());
    }
}

/// Stores or removes parameters at level 7.
pub(super) fn store(
    changes: &mut dyn Iterator<Item = (&str, Option<&str>)>,
    reply: &mut ReplyWriter<'_>,
) -> Answer {
    let settings: std::collections::BTreeMap<String, Option<String>> =
        changes.map(|(name, text)| (Catalog::setting_of_parameter(name), text.map(str::to_owned))).collect();
    if settings.is_empty() {
        reply.ok();
        return Answer::Written;
    }
    Answer::Catalog(CatalogChange::Configure(settings))
}
